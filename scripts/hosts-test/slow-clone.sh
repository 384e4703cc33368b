# A join waits for a clone that takes longer than two minutes, as long as it advances.
boot
on 1 "pgctl setup --yes --address $(address 1) && pgctl edit-config --force -q -s postgresql.basebackup.max-rate=150k"
begun=$(date +%s)
join 2 "$(on 1 pgctl token new)"
[ $(($(date +%s) - begun)) -gt 135 ] || fail "the clone was too fast to show anything" "Lower max-rate in this part."
