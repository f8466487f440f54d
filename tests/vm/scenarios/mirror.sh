# One of two or three machines, each with one replica of a volume: the metadata area on the first disk, the data on
# the second. Commands come over the console; see `node/volume/examples/pair/apart.rs`.
ip addr add 10.7.0.$(($(cat /me) + 1))/24 dev eth0
ip link set eth0 up
pair server /dev/vda /dev/vdb $(cat /words) < /dev/ttyS0
