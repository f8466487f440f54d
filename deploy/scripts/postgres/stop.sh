#!/bin/sh
# Stops a PostgreSQL cluster with a fast shutdown, or at once if its disk has failed. CLP_EVENT has the value that the start had.
set -u
: "${PGDATA:?set PGDATA in the environment of the resource}"
pg_ctl="${PGBIN:-/usr/lib/postgresql/$(cat "$PGDATA/PG_VERSION" 2>/dev/null)/bin}/pg_ctl"
mode=fast

case "$CLP_EVENT" in
START | FAILOVER) ;;
*)
    echo "NO_CLP"
    exit 1
    ;;
esac
# A fast shutdown needs a checkpoint, which a failed disk cannot take.
disk_has_failed() {
    LC_ALL=C dd if="$PGDATA/global/pg_control" of=/dev/null iflag=direct bs=4096 count=1 2>&1 |
        grep -qE 'Input/output error|I/O error'
}
if [ "$CLP_DISK" != SUCCESS ] || disk_has_failed; then
    echo "ERROR_DISK from $CLP_EVENT"
    mode=immediate # no disk for a checkpoint
fi
echo "PostgreSQL stop on $TASUKI_SERVER ($CLP_SERVER) after $CLP_EVENT (${CLP_FACTOR:-})"

# Finds the processes of start.sh by their TASUKI_RESOURCE variable, which works without the disk.
mark="${TASUKI_RESOURCE:-none}"
servers() {
    for process in /proc/[0-9]*; do
        [ "$(cat "$process/comm" 2>/dev/null)" = postgres ] || continue
        { tr '\0' '\n' <"$process/environ"; } 2>/dev/null |
            grep -qxF "TASUKI_RESOURCE=${mark%/stop}" && echo "${process#/proc/}"
    done
}

"$pg_ctl" -D "$PGDATA" status >/dev/null 2>&1
if [ $? -ne 0 ]; then # not running, or PGDATA is unreadable
    running="$(servers)"
    [ -z "$running" ] || echo "PGDATA does not say that it runs: ended at once"
    # shellcheck disable=SC2086 # one word for each process
    [ -z "$running" ] || kill -QUIT $running
    exit 0
fi
# Tasuki enforces the resource's `stop_timeout`, and then kills what remains.
exec "$pg_ctl" -D "$PGDATA" -m "$mode" -w -t "${PGSTOP_TIMEOUT:-1000000}" stop
