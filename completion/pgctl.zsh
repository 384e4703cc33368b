# To be sourced. `_pgctl` is the same for a directory in zsh's fpath.
source "${${(%):-%x}:A:h}/_pgctl"
