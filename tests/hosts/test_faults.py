"""Each host loses its power, its cable and its disk, while an application writes. No acknowledged row may be lost."""

from tests.hosts.application import Application
from tests.hosts.shell import log


def test_any_one_host_may_fail(hosts):
    fail_each_host(hosts.start_cluster())


def fail_each_host(hosts):
    application = Application(hosts)
    used_line = hosts[3].run("cat joined-by")
    for host in hosts:
        other = hosts[host.number % 2 + 1]
        log.info("%s loses its power", host)
        host.crash()
        application.await_writes()
        host.power()
        other.await_healthy()

        log.info("%s loses its cable", host)
        host.cut()
        application.await_writes()
        host.mend()
        other.await_healthy()

        log.info("%s loses its disk, and joins again", host)
        host.crash()
        application.await_writes()
        other.eventually(f"pgctl list | grep -q '{host.name} .*unreachable'")  # until its lease has ended, the name is taken
        host.wipe()
        host.install()
        host.refuses(host.join_command(f"pgctl join {other.address} {used_line.split()[-1]}"), "valid only once")
        used_line = other.new_token()
        host.join(used_line)
        other.await_healthy()
        application.check_rows()
