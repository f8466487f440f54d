# Two servers on one machine, of which kiki believes in another clock: lala leads the machine's to it, until something
# else keeps it.
. /common.sh
echo never > /sys/kernel/mm/transparent_hugepage/enabled # it has enough to do
cat > /run/cluster.toml <<END_OF_FILE
[cluster]
name = "vm"
detect = "60s"

[[network]]
name = "public"
subnet = "127.1.2.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "127.1.1.0/24"
use = "interconnect"

[[server]]
name = "kiki"
addresses = { public = "127.1.2.1", interconnect = "127.1.1.1" }

[[server]]
name = "lala"
addresses = { public = "127.1.2.2", interconnect = "127.1.1.2" }

[[heartbeat]]
kind = "lan"
network = "interconnect"
END_OF_FILE
clocks() {
  tasuki cluster clocks --json | tr -d '\n'
}
await() { # seconds, words of lala's log, which is cheaper to read than to ask her
  for _ in $(seq "$1"); do
    grep -q "$2" /run/lala.log && return 0
    sleep 1
  done
  echo "not in $1 s: $2"
  tail -n 20 /run/kiki.log /run/lala.log
  return 1
}

export TASUKI_DATA=/run/kiki OTHER_CLOCK=-60 LD_PRELOAD=/bin/other_clock.so
tasuki cluster init --server kiki --config /run/cluster.toml || return
tasuki guard > /run/kiki.log 2>&1 &
for _ in $(seq 60); do
  token=$(tasuki cluster token --server lala --json 2> /dev/null | tr -d ' \n' | sed 's/.*"token":"\([^"]*\)".*/\1/')
  [ -n "$token" ] && break
  sleep 1
done
unset LD_PRELOAD
export TASUKI_DATA=/run/lala TASUKI_CLOCK=follow
tasuki cluster join 127.1.1.1 --token "$token" --server lala || return
tasuki guard > /run/lala.log 2>&1 &

await 60 'holds a lease' || return
sleep 280
mark "waits $(clock watch 5)"
await 60 'slewing the clock towards that of kiki' || return
sleep 2 # the kernel begins with its next second
mark "before $(clocks)"
mark "led $(clock watch 30)"
mark "after $(clocks)"
clock keep || return
await 20 'the clock is synchronised by an unknown service, according to the kernel' || return
sleep 2 # and it goes on to the end of the second that it has begun
mark "kept $(clock watch 5)"
mark "observed $(clocks)"
touch /.dockerenv
mark "contained $(clocks)"
