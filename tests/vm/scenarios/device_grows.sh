# A device that grows while it is used: what is new can be written and read.
# /order has the way to a device, /image is the volume.
mark() { echo "MARK $* $(cut -d' ' -f1 /proc/uptime)"; }
mark kernel "$(uname -r)"
cp /image /tmp/volume
mkfifo /tmp/orders
volume_device "$(cat /order)" /tmp/volume /dev/tasuki /run/tasuki < /tmp/orders > /tmp/said 2>&1 &
server=$!
exec 3> /tmp/orders
until grep -q . /tmp/said; do kill -0 $server || break; usleep 10000; done
exec 4< /dev/tasuki/data # somebody has it open
old=$(blockdev --getsize64 /dev/tasuki/data)
echo grow >&3
until [ "$(wc -l < /tmp/said)" -gt 1 ]; do kill -0 $server || break; usleep 10000; done
sed "s/^/MARK server said /" /tmp/said
mark size "$old" became "$(blockdev --getsize64 /dev/tasuki/data)"
at=$((old / 4096 + 5))
echo new | dd of=/dev/tasuki/data bs=4096 seek=$at conv=notrunc,fsync 2> /dev/null && mark written beyond the old end
mark the volume has "$(dd if=/tmp/volume bs=4096 skip=$at count=1 2> /dev/null | head -c 3)"
exec 4<&-
echo detach >&3
wait $server
mark detached with $?
