#!/bin/sh
# Prepares kiki or lala of docs/migrate/from-pacemaker.md for Corosync and Pacemaker, with the CIB's <resources> in
# /root/resources.xml. Starts nothing.
set -eu
mkdir -p /etc/corosync /etc/nginx /var/lib/corosync /var/lib/nginx /var/log/nginx /var/log/pacemaker /run/resource-agents
mkdir -p /var/lib/pacemaker/blackbox /var/lib/pacemaker/cib /var/lib/pacemaker/cores /var/lib/pacemaker/pengine

node() { printf 'node {\nname: %s\nnodeid: %s\nring0_addr: 192.168.0.%s\n}\n' "$1" "$2" "$2"; }
cat >/etc/corosync/corosync.conf <<END
totem {
version: 2
cluster_name: shop
}
system {
move_to_root_cgroup: no
sched_rr: no
}
logging {
to_syslog: yes
}
quorum {
provider: corosync_votequorum
two_node: 1
}
nodelist {
$(node kiki 1; node lala 2)
}
END

# The default `dc-deadtime` would add 20 s to each election.
cat >/var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="pacemaker-3.0" admin_epoch="0" epoch="1" num_updates="0"><configuration>
<crm_config><cluster_property_set id="cib-bootstrap-options">
<nvpair id="fencing" name="stonith-enabled" value="false"/>
<nvpair id="election" name="dc-deadtime" value="2s"/>
</cluster_property_set></crm_config>
<nodes/>
$(cat /root/resources.xml)
<constraints/>
</configuration><status/></cib>
END
chown -R hacluster:haclient /var/lib/pacemaker /var/log/pacemaker

cat >/etc/nginx/nginx.conf <<END
pid /run/nginx.pid;
events {}
http { server { listen 80; return 200 "$(uname -n)"; } }
END
