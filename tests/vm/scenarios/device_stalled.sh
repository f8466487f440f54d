# shellcheck shell=sh
# A mirrored ublk device whose peer has stopped. Reads go on beside a flush. Then writers fill the device's queue, and
# its server is killed.
# The server has to load the driver. This machine has no index of its modules.
rmmod ublk_drv && echo "MARK without the driver"
rm /bin/modprobe
printf '#!/bin/sh\ninsmod /modules/*ublk_drv.ko\n' > /bin/modprobe
chmod +x /bin/modprobe
for copy in 1 2; do
  pair sizes | { read -r meta data; truncate -s "$meta" /tmp/meta$copy; truncate -s "$data" /tmp/data$copy; }
done
pair server /tmp/meta2 /tmp/data2 lala 0 33554432 kiki=127.0.0.1:29052 < /dev/null > /dev/null &
peer=$!
mkfifo /tmp/orders
pair device ublk-without-recovery /tmp/meta1 /tmp/data1 1 < /tmp/orders > /tmp/said &
server=$!
exec 3> /tmp/orders
until grep " is /dev/" /tmp/said; do kill -0 $server || exit; usleep 10000; done
device=/dev/ublkb0 settings=/sys/block/ublkb0
echo "MARK FUA is $(cat $settings/queue/fua)"
# The kernel must notice the death of the server without the help of a timeout.
echo 3600000 > $settings/queue/io_timeout
put() { dd if=/dev/zero of=$device bs=4096 count=1 oflag=direct "$@" 2> /dev/null; }

put
kill -STOP $peer
sync $device 2> /dev/null &
flush=$!
until grep -q '^State:.D' /proc/$flush/status; do kill -0 $flush || exit; usleep 10000; done
dd if=$device of=/dev/null bs=4096 count=50 skip=1000 iflag=direct 2> /dev/null &&
  grep -q '^State:.D' /proc/$flush/status && echo "MARK read beside a flush"

for block in $(seq 2 2 280); do
  put seek="$block" || echo >> /tmp/failed &
done
until [ "$(awk '{ print $2 }' $settings/inflight)" -ge 126 ]; do usleep 100000; done
sleep 2
kill -9 $server $peer
wait
echo "MARK $(wc -l < /tmp/failed) writes have failed"
