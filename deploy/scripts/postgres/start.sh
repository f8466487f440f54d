#!/bin/sh
# Starts a PostgreSQL cluster and waits until it accepts connections.
#   PGDATA  the data directory, on storage that moves with the group
#   PGBIN   the directory of pg_ctl; by default, Debian's directory for the version in PGDATA
# Set them with `environment = { PGDATA = "…" }` in the resource, which also runs as `user = "postgres"`.
set -u
: "${PGDATA:?set PGDATA in the environment of the resource}"
pg_ctl="${PGBIN:-/usr/lib/postgresql/$(cat "$PGDATA/PG_VERSION" 2>/dev/null)/bin}/pg_ctl"

case "$CLP_EVENT" in
START | FAILOVER) ;;
*)
    echo "NO_CLP"
    exit 1
    ;;
esac
if [ "$CLP_DISK" != SUCCESS ]; then
    echo "ERROR_DISK from $CLP_EVENT"
    exit 1
fi
[ -x "$pg_ctl" ] || { echo "no PostgreSQL for the data in $PGDATA: $pg_ctl is missing"; exit 1; }
echo "PostgreSQL start on $TASUKI_SERVER ($CLP_SERVER) after $CLP_EVENT"
# Remove a lost server's pid file. This server owns the group, so no other uses the data.
if [ "$CLP_EVENT" = FAILOVER ] && ! "$pg_ctl" -D "$PGDATA" status >/dev/null; then
    rm -f "$PGDATA/postmaster.pid"
fi
# Crash recovery can take minutes. Tasuki enforces the resource's `start_timeout`.
exec "$pg_ctl" -D "$PGDATA" -l "$PGDATA/startup.log" -w -t "${PGSTART_TIMEOUT:-1000000}" start
