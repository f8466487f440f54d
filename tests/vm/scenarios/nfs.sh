# shellcheck shell=sh
# One of two servers that boot systemd. The disks are the shared voting file, the root that debian.sh made, and the data
# area. The network namespace `client` is on the same network. The test sends scripts over the console, each of which
# ends with a line that has only a full stop.
number=$(($(cat /me) + 1))
mkdir /new
mount -t ext4 /dev/vdb /new
ln -s vdc /dev/sdd2
echo kiki lala | cut -d' ' -f$number > /new/etc/hostname
cp /cluster.toml /new/root/

cat > /new/root/console <<END
ip link add public type bridge
ip link set eth0 master public up
ip link set public address 52:54:00:00:00:0$((number - 1)) up
ip address add 10.1.0.8$((number + 4))/24 dev public
ip address add 192.168.0.$number/24 dev public
ip netns add client
ip link add client master public up type veth peer name eth0 netns client
ip -n client address add 10.1.0.$number/24 dev eth0
ip -n client link set eth0 up
END
cat >> /new/root/console <<'END'
stty -echo
echo "MARK up"
while sed -u '/^\.$/Q' > /run/script; do
  sh -e /run/script < /dev/null > /run/output 2>&1
  status=$?
  sed 's/^/OUTPUT /' /run/output | grep ''
  echo "MARK status $status"
done
END
cat > /new/etc/systemd/system/console.service <<END
[Unit]
After=multi-user.target
[Service]
WorkingDirectory=/root
ExecStart=/bin/sh -c 'exec sh console < /dev/ttyS0 > /dev/ttyS0 2>&1'
END
mkdir -p /new/etc/systemd/system/graphical.target.wants
ln -s ../console.service /new/etc/systemd/system/graphical.target.wants/
# As their packages do.
chroot /new /usr/bin/systemctl -q --root / enable nfs-server.service nfs-client.target rpcbind.service rpcbind.socket
mount --move /dev /new/dev
exec switch_root /new /lib/systemd/systemd
