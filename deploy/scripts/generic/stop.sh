#!/bin/sh
# Stop script template for an exec resource. Copy it with start.sh, and fill in the two marked places.
# CLP_EVENT has the value that the start had. docs/install/deploy.md lists the environment.
# Any exit code but 0 is a failed stop.

work() { # PLACE 1 of 2: stop the service, in reverse start order
    :
}

case "$CLP_EVENT" in
START)
    if [ "$CLP_DISK" != SUCCESS ]; then
        echo "ERROR_DISK from START"
        exit 1
    fi
    echo "NORMAL1"
    if [ "$CLP_SERVER" = HOME ]; then echo "NORMAL2"; else echo "ON_OTHER1"; fi
    work || exit 1
    ;;
FAILOVER)
    if [ "$CLP_DISK" != SUCCESS ]; then
        echo "ERROR_DISK from FAILOVER"
        exit 1
    fi
    echo "FAILOVER1"
    if [ "$CLP_SERVER" = HOME ]; then echo "FAILOVER2"; else echo "ON_OTHER2"; fi
    work || exit 1 # PLACE 2 of 2: add failover-only cleanup before this line
    ;;
*)
    echo "NO_CLP"
    exit 1
    ;;
esac
echo "EXIT"
exit 0
