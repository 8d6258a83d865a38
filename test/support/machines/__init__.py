"""Debian machines in namespaces, each with systemd, a PostgreSQL cluster and the installed package. See test/support/README.md."""
