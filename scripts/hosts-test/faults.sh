# Each host loses its power, its cable and its disk, while an application writes. No row that was acknowledged may be lost.
make_cluster
write
for n in 1 2 3; do
    other=$((n % 2 + 1))
    say "host $n loses its power"
    scripts/hosts.sh crash $n
    writes_continue
    scripts/hosts.sh power $n
    healthy $other
    say "host $n loses its cable"
    scripts/hosts.sh cut $n
    writes_continue
    scripts/hosts.sh mend $n
    healthy $other
    say "host $n loses its disk, and joins again"
    scripts/hosts.sh crash $n
    writes_continue
    await on $other "pgctl list | grep -q 'db$n .*unreachable'" # until its lease has ended, the name is taken
    scripts/hosts.sh wipe $n
    install $n
    refused "valid only once" join $n "pgctl join $(address $other) ${line##* }"
    line=$(on $other pgctl token new)
    join $n "$line"
    healthy $other
    all_there
done
