#!/usr/bin/env bash
# files_peers.sh moosefs|moosefs-sync|gluster FOLDER: runs the servers in FOLDER/data, mounts them in FOLDER/mount, and then creates FOLDER/ready.
# It needs namespaces of its own for the network and for processes: both refuse loopback addresses, and start daemons.
set -euo pipefail
export host=192.0.2.1 data=$2/data
mount=$2/mount
mkdir "$data" "$mount"
cd "$data"
ip link set lo up
ip address add $host/32 dev lo

await() { until "$@" >/dev/null 2>&1; do sleep 0.2; done; }
export -f await

# Three chunk servers with three copies, so that two may be lost. The arguments are further settings of the chunk servers.
start_moosefs() {
  configure() { mkdir "$1" && printf '%s\n' WORKING_USER=root WORKING_GROUP=root NICE_LEVEL=0 "DATA_PATH=$data/$1" "${@:2}" >"$1.cfg"; }
  configure master "EXPORTS_FILENAME=$data/exports"
  printf 'MFSM NEW' >master/metadata.mfs
  echo '* / rw,alldirs,admin,maproot=0:0' >exports
  mfsmaster -c "$data/master.cfg"
  for number in 1 2 3; do
    configure server-$number "HDD_CONF_FILENAME=$data/disks-$number" MASTER_HOST=$host CSSERV_LISTEN_PORT=943$number "$@"
    mkdir chunks-$number
    echo "$data/chunks-$number" >disks-$number
    mfschunkserver -c "$data/server-$number.cfg"
  done
  mfsmount -H $host -o mfsnice=0 "$mount"
  mfssetgoal 3 "$mount"
  until rm -f "$mount/first" && echo >"$mount/first" && [[ $(mfsfileinfo "$mount/first") = *"copy 3"* ]]; do sleep 0.2; done
}

# By default, MooseFS never syncs its disks.
start_moosefs_sync() { start_moosefs HDD_FSYNC_BEFORE_CLOSE=1; }

# A dispersed volume with 4+2.
start_gluster() {
  unshare --mount-proc bash -e <<'SERVERS'
for folder in /var/lib/glusterd /var/log/glusterfs /run; do mount --mkdir -t tmpfs none $folder; done
glusterd
await gluster pool list </dev/null
gluster --mode=script volume create bench disperse 6 redundancy 2 $host:"$data"/brick-{1..6} force </dev/null
gluster volume start bench
SERVERS
  glusterfs --volfile-server $host --volfile-id bench --log-file "$data/../client.log" "$mount"
  await touch "$mount/first"
}

"start_${1/-/_}"
touch ../ready
exec sleep infinity
