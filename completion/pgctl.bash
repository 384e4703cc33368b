_pgctl_completion() {
    local line=$COMP_LINE word words=() kept type value i
    for ((i = 0; i <= COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if [[ $i == 0 || $line == [[:space:]]* ]]; then
            words+=("$word")
        else
            words[-1]+=$word  # bash begins a word at = and : too
        fi
        line=${line#*"$word"}
    done
    kept=${words[-1]%"$2"}  # what stays in the line before the answer
    COMPREPLY=()
    while IFS=, read -r type value; do
        case $type in
            dir) compopt -o dirnames ;;
            file) compopt -o default ;;
            plain)
                [[ $value != "$kept" ]] || continue
                [[ $value != *= ]] || compopt -o nospace
                case $kept in
                    \"*) [[ $value != *[\"\\\$\`!]* ]] || continue ;;
                    \'*) [[ $value != *\'* ]] || continue ;;
                    *) printf -v value %q "${value#"$kept"}" ;;
                esac
                COMPREPLY+=("$value")
                ;;
        esac
    done < <(IFS=$'\n'; COMP_WORDS="${words[*]}" COMP_CWORD=$((${#words[@]} - 1)) _PGCTL_COMPLETE=bash_complete "$1")
}

complete -o nosort -F _pgctl_completion pgctl
