#!/bin/sh
# Runs Corosync and Pacemaker on one lab machine, with a floating IP address and two services in one group. The
# mounts belong to that machine's namespace. Environment: SERVER, STORE (the directory for Pacemaker's state),
# TOTEM (extra settings), ADDRESS, WEB and SESSION (command lines).
set -eu
for dir in /run /dev/shm /var/log /var/lib/corosync /etc/corosync /usr/lib/ocf/resource.d/pacemaker; do
    mount -t tmpfs none "$dir"
done
mkdir -p /run/resource-agents /var/log/pacemaker "$STORE/cib" "$STORE/pengine" "$STORE/cores" "$STORE/blackbox"
mount --bind "$STORE" /var/lib/pacemaker

node() { printf 'node {\nname: %s\nnodeid: %s\nring0_addr: 192.168.77.%s\nring1_addr: 10.77.0.1%s\n}\n' "$1" "$2" "$2" "$2"; }
cat >/etc/corosync/corosync.conf <<END
totem {
version: 2
cluster_name: hosts
$TOTEM
}
system {
move_to_root_cgroup: no
}
logging {
to_stderr: yes
to_syslog: no
}
quorum {
provider: corosync_votequorum
}
nodelist {
$(node kiki 1; node lala 2; node mimi 3)
}
END

# ocf:heartbeat:anything would add a login shell and a second of sleep to the outage.
agent=/usr/lib/ocf/resource.d/pacemaker/program
cat >$agent <<END
#!/bin/sh
export TASUKI_SERVER=$SERVER TASUKI_EPOCH=1
END
cat >>$agent <<'END'
file=/run/$OCF_RESOURCE_INSTANCE.pid
runs() { [ -e "$file" ] && kill -0 "$(cat "$file")" 2>/dev/null; }
case $1 in
start) runs || { setsid $OCF_RESKEY_command </dev/null >/dev/null 2>&1 & echo $! >"$file"; } ;;
stop) ! runs || kill -9 "$(cat "$file")"; rm -f "$file" ;;
monitor) runs || exit 7 ;;
meta-data) echo '<resource-agent name="program"><version>1.0</version><parameters/><actions/></resource-agent>' ;;
*) exit 3 ;;
esac
END
chmod 755 $agent

primitive() { # ID PROVIDER TYPE PARAMETER VALUE
    echo "<primitive id='$1' class='ocf' provider='$2' type='$3'>
<instance_attributes id='$1-attributes'><nvpair id='$1-$4' name='$4' value='$5'/></instance_attributes>
<operations><op id='$1-monitor' name='monitor' interval='10s'/></operations></primitive>"
}
cat >/var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="pacemaker-3.0" admin_epoch="0" epoch="1" num_updates="0"><configuration>
<crm_config><cluster_property_set id="options">
<nvpair id="fencing" name="stonith-enabled" value="false"/>
</cluster_property_set></crm_config>
<nodes/>
<resources><group id="demo">
$(primitive address heartbeat IPaddr2 ip "$ADDRESS")
$(primitive web pacemaker program command "$WEB")
$(primitive session pacemaker program command "$SESSION")
</group></resources>
<constraints/>
<rsc_defaults><meta_attributes id="defaults">
<nvpair id="stickiness" name="resource-stickiness" value="1"/>
</meta_attributes></rsc_defaults>
</configuration><status/></cib>
END
chown -R hacluster:haclient /var/lib/pacemaker /var/log/pacemaker

corosync -f &
until corosync-quorumtool -s 2>/dev/null | grep -q '^Total votes: *3'; do sleep 0.1; done
exec pacemakerd
