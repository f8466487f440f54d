#!/bin/sh
# Runs service.py as a daemon. `daemon.sh VERB NAME PORT` is an init script, and `daemon.sh VERB` an OCF agent with the
# parameters `name` and `port`. Each file /run/chaos/NAME.busy.* makes one stop fail.
name=${2:-${OCF_RESKEY_name:-}} port=${3:-${OCF_RESKEY_port:-}}
pidfile=/run/$name.pid

runs() { [ -s "$pidfile" ] && grep -qs service.py "/proc/$(cat "$pidfile")/cmdline"; }

case $1 in
start)
    runs && exit 0
    setsid python3 -IS /opt/service.py "$name" "$port" </dev/null >/dev/null 2>&1 &
    echo $! >"$pidfile"
    until grep -q ":$(printf %04X "$port") 00000000:0000 0A" /proc/net/tcp; do
        kill -0 $! 2>/dev/null || exit 1
        sleep 0.1
    done
    ;;
stop)
    runs || exit 0
    for busy in "/run/chaos/$name".busy.*; do rm "$busy" 2>/dev/null && exit 1; done
    kill -KILL "$(cat "$pidfile")"
    while runs; do sleep 0.1; done
    echo stopped >>"/var/log/$name.runs"
    ;;
status) runs ;;
monitor) runs || exit 7 ;;
meta-data)
    echo '<resource-agent name="daemon"><version>1.0</version><actions/><parameters>
<parameter name="name"><content type="string"/></parameter><parameter name="port"><content type="integer"/></parameter>
</parameters></resource-agent>'
    ;;
esac
