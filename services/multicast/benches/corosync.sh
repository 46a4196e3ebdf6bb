#!/bin/sh
# Runs three nodes of Corosync with a client each, and prints what the clients measure:
#
#   unshare --map-root-user --net --fork --pid --kill-child corosync.sh DIRECTORY SECONDS LAST_SECONDS
#
# The last client ends after LAST_SECONDS, and its node is killed then. Each node has a host name,
# by which it finds itself in the list of nodes, and directories of its own.
set -eu
directory=$1 seconds=$2 last_seconds=$3 node=${4:-}

if [ -z "$node" ]; then
  ip link set lo up
  for node in 1 2 3; do ip address add "10.0.0.$node/32" dev lo; done
  unshare --uts --mount "$0" "$directory" "$seconds" "$last_seconds" 1 &
  unshare --uts --mount "$0" "$directory" "$seconds" "$last_seconds" 2 &
  unshare --uts --mount "$0" "$directory" "$last_seconds" "$last_seconds" 3 &
  wait
  exit
fi

hostname "n$node"
# The directory may lie below /tmp.
cd "$directory"
for mount in /dev/shm /etc /run /tmp /var; do mount -t tmpfs tmpfs $mount; done
mkdir -p /etc/libqb /etc/corosync /var/lib/corosync
ln -s /run /var/run
touch /etc/libqb/force-filesystem-sockets
# By default it takes several seconds to notice a crash. This is the timeout of our nodes.
cat >/etc/corosync/corosync.conf <<END
totem {
  version: 2
  cluster_name: bench
  transport: udpu
  token: 500
  token_coefficient: 0
}
nodelist {
$(for id in 1 2 3; do
  printf '  node {\n    nodeid: %s\n    name: n%s\n    ring0_addr: 10.0.0.%s\n  }\n' $id $id $id
done)
}
logging {
  to_stderr: yes
  to_syslog: no
}
system {
  sched_rr: no
}
END
LD_LIBRARY_PATH=$(printf '%s:' lib/* usr/lib/*-linux-gnu)
export LD_LIBRARY_PATH
usr/sbin/corosync -f >&2 &
./client "$seconds"
kill -KILL $!
