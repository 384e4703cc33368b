"""kill -9 of the primary's postmaster under load: how long until writes are acknowledged again."""

from bench import lab
from tests import report


def main() -> None:
    """Measures and prints."""
    options = lab.options(__doc__, count=10, ttl=30)
    with lab.running(options) as one:
        measured = [lab.outage(one, lambda: one.kill_server(one.wait_leader())) for _ in range(options.count)]
    report.head(f"crash of the primary's server, {options.nodes} members on {options.dcs}, ttl {options.ttl}")
    report.row("without an acknowledged write", [gap for gap, _ in measured], 2.0)
    report.count("acknowledged writes lost", sum(lost for _, lost in measured))


if __name__ == "__main__":
    main()
