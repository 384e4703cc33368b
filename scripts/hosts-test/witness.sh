# Two servers and a witness go through the faults of every host, and through the loss of two.
witness=--witness
. scripts/hosts-test/faults.sh
stop
. scripts/hosts-test/quorum.sh
