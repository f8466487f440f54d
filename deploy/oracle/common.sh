# shellcheck shell=sh
# Shared by the action scripts of ora.database.type and ora.service.type.

fail() {
    echo "CRS_ERROR: $*"
    exit 5
}

# The names become part of SQL statements and of paths.
case "${_CRS_DB_UNIQUE_NAME:?}${_CRS_SERVICE_NAME:-}" in
*[!A-Za-z0-9_.-]*) fail "the name of a database or service may contain only letters, digits, _, . and -" ;;
esac

export ORACLE_HOME="${_CRS_ORACLE_HOME:?}"
export LD_LIBRARY_PATH="$ORACLE_HOME/lib"
# The database's script stores the name of this server's instance here, for the script of its services.
# shellcheck disable=SC2034
sid_file="$ORACLE_HOME/dbs/tasuki_${_CRS_DB_UNIQUE_NAME}_${TASUKI_SERVER:?}.sid"

# Runs one statement as SYSDBA, and prints its output and errors.
sql() {
    printf 'SET HEADING OFF FEEDBACK OFF PAGESIZE 0 DEFINE OFF\nCONNECT / AS SYSDBA\n%s\nEXIT\n' "$1" |
        "$ORACLE_HOME/bin/sqlplus" -S -L /nolog 2>&1
}

# Fails with the first error in the output of sqlplus, or with its first line.
fail_with() {
    echo "$2"
    fail "$1: $(echo "$2" | grep -m 1 -E '^(ORA|SP2)-' || echo "$2" | head -n 1)"
}

# Prints the result of a query that selects one word; `down` if the instance does not run; `busy` if it accepts no more sessions.
select_word() {
    output=$(sql "SELECT 'result=' || $1;")
    case "$output" in
    *ORA-01034*) echo down ;;
    *ORA-00018* | *ORA-00020*) echo busy ;;
    *ORA-* | *SP2-*) echo "$output" ;;
    *result=*) echo "$output" | sed -n 's/^result=\([A-Z0-9]*\).*/\1/p' ;;
    *) echo "${output:-sqlplus printed nothing}" ;;
    esac
}
