# Joins that fail, a second address, a replacement under a new address, and all hosts leaving.
boot
on 1 "pgctl setup --yes --address $(address 1)"
sql 1 'create table kept as select 42 n'

say "a join that is interrupted leaves no learner; one that is killed does, and list and forget know it"
on 3 'printf "#!/bin/sh\n[ \$1 = --version ] && exec /usr/bin/etcd --version\nexec sleep 999\n" >/usr/local/bin/etcd; chmod 755 /usr/local/bin/etcd'
line=$(on 1 pgctl token new)
for signal in INT KILL; do
    on 3 "env --default-signal=INT $line --yes >said 2>&1 & until systemctl -q is-active pgctl-etcd; do kill -0 \$! || exit; sleep 0.5; done
    kill -$signal \$!; wait; cat said"
    [ $signal = KILL ] || on 3 "grep 'interrupted halfway' said && ! pgctl list | grep 'not finished'"
done
on 1 pgctl list | grep "pgctl forget $(address 3)"
on 1 "pgctl forget --force $(address 3) && ! pgctl list | grep 'not finished'"
on 3 'rm /usr/local/bin/etcd && pgctl leave --yes && ! ls /etc/pgctl/*'

say "a host joins with its second address"
on 2 "ip address add $(address 12)/$(bits) dev eth0 $([ "$ip" = 4 ] || echo nodad preferred_lft 0)"
join 2 "$(on 1 pgctl token new)" "--address $(address 12)"
join 3 "$(on 1 pgctl token new)"
healthy 1

say "a lost host is replaced by one with another name and address"
scripts/hosts.sh wipe 3
install 3
on 3 "ip address add $(address 13)/$(bits) dev eth0 $([ "$ip" = 4 ] || echo nodad)"
line=$(on 1 pgctl token new)
refused "pgctl forget db3" join 3 "$line" "--name db4 --address $(address 13)"
on 1 pgctl forget --force db3
join 3 "$line"
healthy 1

say "the primary leaves, and joins again under another name"
on 1 pgctl leave --yes
healthy 2 "2 members"
join 1 "$(on 2 pgctl token new)" "--name db5"
healthy 2

say "all leave: the last one is a plain server of Debian, also after a reboot"
for n in 1 3 2; do on $n pgctl leave --yes; done
on 2 'pg_lsclusters | grep "main *5432 online" && ! ls /etc/pgctl/* && ! pgrep -x etcd'
sql 2 'insert into kept values (43)'
scripts/hosts.sh crash 2
scripts/hosts.sh power 2
await sql 2 'select 1'
is "its rows" "$(sql 2 'select sum(n) from kept')" 85
on 2 "pgctl setup --yes --adopt --address $(address 2)"
is "its rows in a new cluster" "$(sql 2 'select sum(n) from kept')" 85
