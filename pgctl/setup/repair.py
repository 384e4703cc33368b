"""Updates the files of a host that `pgctl setup` or `pgctl join` of any release has made. Stops and starts nothing.

The agent does this while it runs. The package's installation does it too, as `python -m pgctl.setup.repair`, because an
upgrade restarts no agent, and a witness has none.
"""

import logging
from pathlib import Path

from pgctl.config.layout import Layout
from pgctl.primitives.errors import PgctlError
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.system import debian_entry, host
from pgctl.setup.system.steps import File

log = logging.getLogger(__name__)


def repair(layout: Layout, data_dir: str | None, config_dir: str | None = None) -> None:
    """Adds missing settings to etcd's configuration, and takes the server out of Debian's list. Raises PgctlError.

    A witness has no `data_dir`.
    """
    _update_etcd(layout)
    if data_dir:
        debian_entry.release(Path(data_dir), Path(config_dir or data_dir))


def _update_etcd(layout: Layout) -> None:
    old_text = host.text_of(layout.etcd)
    if old_text is None:
        return
    text = old_text
    for name, value in configuration.ETCD_SETTINGS.items():
        if name not in yaml_edit.read(text):
            text = yaml_edit.put(text, (name,), value)
    if text != old_text:
        # The empty file notes that etcd needs a restart. It is written first, so that no interruption loses the note.
        host.Worker(layout).run([File(layout.etcd_changed, ""), File(layout.etcd, text)])
        log.info("etcd has new settings, which `pgctl upgrade` applies by a restart  file=%s", layout.etcd)


def main() -> None:
    """Repairs this host for the package. An error is only logged, because a half-configured package helps nobody."""
    logging.basicConfig(level=logging.INFO, format="pgctl: %(message)s")
    layout = Layout()
    try:
        postgresql_section = configuration.section(host.text_of(layout.configuration) or "", "postgresql")
        repair(layout, postgresql_section.get("data_dir"), postgresql_section.get("config_dir"))
    except PgctlError as error:
        log.error("%s", error.with_hint)


if __name__ == "__main__":
    main()
