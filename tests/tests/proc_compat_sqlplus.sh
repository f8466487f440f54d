#!/bin/sh
# A `sqlplus` with PostgreSQL in Oracle's place: each instance is a PostgreSQL server, and its services are rows of a table.
# It knows the statements of deploy/oracle/ and of `clp_ora10mon`. $ORACLE_HOME/postgresql links to PostgreSQL's programs.
bin="$ORACLE_HOME/postgresql"
data="$ORACLE_HOME/oradata/${ORACLE_SID:-orcl_1}"
input=$(cat)
service=$(echo "$input" | sed -n -E "s/.*(_SERVICE|LOWER)\('([^']*)'.*/\2/p")

run() {
    "$bin/psql" -h "$data" -U oracle -d postgres -X -q -A -t -c "$1" 2>/dev/null && return
    echo "ORA-01034: ORACLE not available"
    exit 1
}

case "$input" in
*STARTUP*)
    [ -d "$data" ] || "$bin/initdb" -D "$data" -U oracle -A trust --no-sync --locale=C >/dev/null
    "$bin/pg_ctl" -D "$data" -l "$data/log" -w -o "-F -k $data -h ''" start >/dev/null
    run "CREATE TABLE IF NOT EXISTS services (name text, active bool); UPDATE services SET active = false"
    ;;
*"SHUTDOWN IMMEDIATE"*) "$bin/pg_ctl" -D "$data" -m fast stop ;;
*"SHUTDOWN ABORT"*) "$bin/pg_ctl" -D "$data" -m immediate stop ;;
*"\$instance"*) run "SELECT 'result=OPEN'" ;;
*"\$active_services"*) run "SELECT 'result=' || count(*) FROM services WHERE name = '$service' AND active" ;;
*dba_services*) run "SELECT 'result=' || count(*) FROM services WHERE name = '$service'" ;;
*CREATE_SERVICE*) run "INSERT INTO services VALUES ('$service', false)" ;;
*START_SERVICE*) run "UPDATE services SET active = true WHERE name = '$service'" ;;
*STOP_SERVICE*) run "UPDATE services SET active = false WHERE name = '$service'" ;;
*'CONNECT system/"miracle"@oracle'*) run "CREATE TABLE IF NOT EXISTS watched (); SELECT 'tasuki finds it well'" ;;
*) echo "ORA-01017: invalid username/password; logon denied" ;;
esac
