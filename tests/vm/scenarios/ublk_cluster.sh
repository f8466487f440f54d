# shellcheck shell=sh
# One of two servers that mirror a disk through ublk. The disks are the shared voting file, the server's own file
# system, and the two areas of its replica. The test sends shell commands over the console.
number=$(cat /me)
ip addr add "10.5.0.$((number + 1))/24" dev eth0
ip addr add "10.6.0.$((number + 1))/24" dev eth0
ip link set eth0 up
mkdir -p /var/lib/tasuki /run/tasuki
mount -t ext4 /dev/vdb /var/lib/tasuki || exit

# Starts the guard, and restarts it as systemd would.
serve() {
  while true; do
    tasuki guard --no-power
    sleep 0.1
  done < /dev/null >> /run/guard.log 2>&1 &
}

# write FIRST: starts a client that sends ascending numbers to the service. It logs those that are acknowledged on
# the console, which outlives the machine. The full stop shows that a power loss has not cut the line short.
write() {
  line=$1
  while true; do
    line=$((line + 1))
    answer=$(echo $line | timeout 5 nc 10.5.0.100 8080)
    if [ "$answer" = $line ]; then echo "MARK acknowledged $line."; else sleep 1; fi
    sleep 0.1
  done < /dev/null > /dev/ttyS0 2> /dev/null &
}

# end WORDS: kills the process whose command line begins with these words, and fails if there is none.
end() {
  for pid in $(pidof tasuki tasuki-guard ledger); do
    case $(tr '\0' ' ' < "/proc/$pid/cmdline") in
      "$*"* | "/bin/$*"*) kill -9 "$pid" && return ;;
    esac
  done
  ps
  return 1
}

exec < /dev/ttyS0
stty -echo
echo "MARK up"
while read -r command; do
  (eval "$command") < /dev/null > /run/output 2>&1
  status=$?
  # Whole lines, because the client shares the console.
  while IFS= read -r line; do echo "OUTPUT $line"; done < /run/output
  echo "MARK status $status"
done
