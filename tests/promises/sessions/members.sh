# shellcheck shell=bash source-path=SCRIPTDIR
# Servers, witnesses, votes and fencing, and the commands that need no node.
. "$(dirname "$0")/common.sh"

# This device switches nothing, and reports what it was last told.
cat >switch <<END
#!/bin/sh
case \$1 in
  off) touch "$PWD/off-\$2" ;;
  on) rm -f "$PWD/off-\$2" ;;
  status) [ ! -e "$PWD/off-\$2" ] || exit 2 ;;
esac
END
chmod 755 switch
configure <<END
[[fence]]
name = "switch"
kind = "script"
program = "$PWD/switch"
[[group]]
name = "web"
servers = ["kiki", "lala"]
resource = [{ name = "app", type = "exec", start = "/bin/true" }]
END
sed -i 's|name = "mimi",|& fence = "switch",|' cluster.toml
form
pin vote add "$PWD/vote"
await shows '"slot"' vote list
pin vote list
pin vote check
await pin vote replace "$PWD/vote" "$PWD/other"
await pin vote remove "$PWD/other" --yes

pin server standby mimi --for=1h
pin server pause mimi --for=1m
pin server list
pin server pause mimi --end
pin server resume mimi
pin server add nana --at=lan=127.88.1.4
pin server remove nana --yes

pin fence list
pin fence test switch
pin server shutdown mimi
await has_ended mimi
pin fence now mimi --yes
await shows '"device"' fence status
pin fence status
pin fence lift mimi
pin fence confirm mimi --yes
pin server replace mimi
pin server remove mimi --yes

tasuki config show >cluster.toml
printf '[[witness]]\nname = "ruru"\naddress = "127.88.1.9"\n' >>cluster.toml
tasuki config push cluster.toml --yes
pin cluster token --server=ruru
on ruru pin witness join 127.88.1.1 --name=ruru --token="$(field token)"
on ruru pin witness list
on ruru pin witness leave promises --yes

pin cluster shutdown --yes
await has_ended kiki
await has_ended lala
pin registry hold-level
pin registry hold-level --release
pin registry local show
pin registry local check
pin registry local dump
pin registry local backup
backup=$(field path)
pin registry local list
pin registry local restore "$backup"
pin cluster recover --dry-run
pin cluster recover --lost-are-off=lala

cat >keepalived.conf <<END
vrrp_instance web {
  interface eth0
  virtual_router_id 51
  priority 100
  unicast_src_ip 127.88.1.1
  unicast_peer {
    127.88.1.2
  }
  virtual_ipaddress {
    127.88.1.100/24
  }
}
END
pin import keepalived.conf --no-prompt --server=kiki=127.88.1.1 --server=lala=127.88.1.2

TASUKI_DATA=$PWD/solo
printf '[[resource]]\nname = "job"\ntype = "exec"\nstart = "/bin/true"\n' >solo.toml
pin single init solo.toml --server=solo
start solo
await pin single open --at=public=127.88.2.1/24
