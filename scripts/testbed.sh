#!/usr/bin/env bash
# Runs a cluster of 3 to 15 nodes in containers: cluster/compose with fixed addresses, small disks and more nodes.
#
#   scripts/testbed.sh up [NODES]            starts five nodes or so many: three core nodes, and edge nodes
#   scripts/testbed.sh add ID=NAME [PROGRAM] starts one more: 6=edge-3, or 6=core-4, a spare that votes after `tiebeam cluster add 6`;
#                                            PROGRAM, a static binary, runs as this node with the arguments of tiebeam
#   scripts/testbed.sh remove NAME           removes a node with its data, as if its machine were lost
#   scripts/testbed.sh mount-backups         gives all core nodes one directory for backups, and restarts them in turn
#   scripts/testbed.sh renew                 replaces all nodes by a new cluster of five; only the backups stay
#   scripts/testbed.sh down                  removes them all with their data
#   scripts/testbed.sh wait                  returns when all nodes are ready
#   scripts/testbed.sh admin ARGUMENTS..     runs tiebeam as an administrator: cluster status, kv list, ..;
#                                            TESTBED_NODE=core-2 has it ask that node
#   scripts/testbed.sh compose ARGUMENTS..   runs docker-compose on it: logs core-1, stop edge-1, ..
#
# A second testbed needs its own TIEBEAM_PROJECT, TESTBED_NETWORK and TIEBEAM_HTTP_PORT. TIEBEAM_IMAGE selects the image.
set -euo pipefail

fail() { echo "error: $*" >&2; exit 1; }

cd "$(dirname "$0")/.."
project=${TIEBEAM_PROJECT:-tiebeam-testbed}
# It names a directory in /run, which `down` removes.
[[ $project =~ ^tiebeam-testbed[a-z0-9-]*$ ]] || fail "TIEBEAM_PROJECT must be a name such as tiebeam-testbed-2, not $project"
image=${TIEBEAM_IMAGE:-tiebeam:latest}
# The first three octets of a private network that is rarely in use.
network=${TESTBED_NETWORK:-172.30.77}
disk_mb=${TESTBED_DISK_MB:-1024}
# Not below target/: `cargo clean` must not meet mounted disks.
state=/run/$project
[ "$(id -u)" = 0 ] || state=${XDG_RUNTIME_DIR:-/tmp}/$project
extension=$state/docker-compose.yml
# The core nodes mount this directory if it exists.
backups=$state-backups

compose() {
    [ -f "$extension" ] || fail "the testbed doesn't run; hint: make testbed-up"
    docker-compose --project-name "$project" --file cluster/compose/docker-compose.yml --file "$extension" "$@"
}

# Writes what the file in cluster/compose doesn't have, for the nodes in the list.
write_extension() {
    local node id name edges='' spares='' nodes program volumes
    mapfile -t nodes <"$state/nodes"
    for node in "${nodes[@]}"; do
        case $node in
        *=edge-*) edges+=,$node ;;
        *=core-[123]) ;;
        *) spares+=,$node ;;
        esac
    done
    {
        echo "services:"
        echo "  certificates:"
        echo "    command: >-"
        echo "      cluster init --name compose --cores 1=core-1,2=core-2,3=core-3 ${edges:+--edges ${edges#,}} ${spares:+--spares ${spares#,}}"
        echo "      --dir /nodes --ca /ca --mounted-at /var/lib/tiebeam --owner 65532:65532"
        echo "    volumes:"
        for node in "${nodes[@]}"; do echo "      - ${node#*=}:/nodes/${node#*=}"; done
        for node in "${nodes[@]}"; do
            id=${node%=*} name=${node#*=}
            echo "  $name:"
            program=$state/programs/$name
            [ ! -f "$program" ] || echo "    entrypoint: [/program]"
            [ "$id" -le 5 ] || cat <<NODE
    image: \${TIEBEAM_IMAGE:-tiebeam:latest}
    command: [node, run, --config, /var/lib/tiebeam/node.toml]
    depends_on: { certificates: { condition: service_completed_successfully } }
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    stop_grace_period: 30s
    labels: { tiebeam.role: ${name%-*} }
NODE
            volumes="\"$name:/var/lib/tiebeam\""
            if [ -f "$program" ]; then
                volumes+=", \"$program:/program:ro\""
            elif [ -d "$backups" ] && [ "${name%-*}" = core ]; then
                volumes+=", \"$backups:/backups\""
                echo "    environment: { TIEBEAM_BACKUP_LOCATION: /backups }"
            fi
            echo "    volumes: [$volumes]"
            echo "    networks: { default: { ipv4_address: $network.$((10 + id)) } }"
        done
        # Addresses that aren't fixed come from the upper half: no other container must take that of a dead node.
        echo "networks: { default: { ipam: { config: [{ subnet: $network.0/24, ip_range: $network.128/25 }] } } }"
        echo "volumes:"
        for name in $(volume_names); do
            [ "$(id -u)" != 0 ] || local options="{ driver_opts: { type: none, o: bind, device: $state/disks/$name } }"
            echo "  $name: ${options:-}"
        done
    } >"$extension"
}

# Gives each node a disk of its own, in memory, that can fill up and hang. It keeps its data while the node is dead.
make_disks() {
    local name disk file
    [ "$(id -u)" = 0 ] || return 0
    mkdir -p "$state/images"
    mountpoint -q "$state/images" || mount -t tmpfs -o size=100% "$project" "$state/images"
    for name in $(volume_names); do
        disk=$state/disks/$name file=$state/images/$name
        mkdir -p "$disk"
        if mountpoint -q "$disk"; then continue; fi
        truncate --size "${disk_mb}M" "$file"
        # With `discard`, deleted files give their memory back.
        if mkfs.ext4 -q -m 0 "$file" && mount -o loop,discard,noatime "$file" "$disk"; then
            rmdir "$disk/lost+found"
        else
            echo "warning: the disk of $name can't hang, because that needs ext4 on a loop device" >&2
            mount -t tmpfs -o "size=${disk_mb}m" "$project" "$disk"
        fi
    done
}

# A container can't end while its disk hangs.
release_disk() { ! mountpoint -q "$state/disks/$1" || fsfreeze --unfreeze "$state/disks/$1" 2>/dev/null || true; }

has_libraries() { [ "$(docker image inspect --format '{{index .Config.Labels "tiebeam.libraries"}}' "$image" 2>/dev/null)" = true ]; }

names() { cut -d = -f 2 "$state/nodes"; }

# The first five are in the file of cluster/compose, also if their nodes don't run.
volume_names() { { printf '%s\n' core-{1,2,3} edge-{1,2}; names; } | sort -u; }

# Prints the container of the oldest node that passes these filters, because a new one may be about to leave.
oldest_node() { docker ps --quiet --filter "label=com.docker.compose.project=$project" --filter label=tiebeam.role "$@" | tail -n 1; }

# Runs the image's own binary on this machine, which reaches the containers by their addresses.
admin() {
    local node
    [ -f "$extension" ] || fail "the testbed doesn't run; hint: make testbed-up"
    if [ -n "${TESTBED_NODE:-}" ]; then
        node=$(oldest_node --filter "label=com.docker.compose.service=$TESTBED_NODE")
    else
        node=$(oldest_node --filter label=tiebeam.role=core --filter health=healthy)
        # A core without a majority isn't healthy, but it runs and can say why.
        [ -n "$node" ] || node=$(oldest_node --filter label=tiebeam.role=core --filter status=running)
    fi
    [ -n "$node" ] || fail "${TESTBED_NODE:-every core node of the testbed} is down; hint: scripts/partition.sh status"
    node=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$node")
    "$state/tiebeam" --to "$node" --identity "$state/ca/admin.pem" "$@"
}

wait_until_healthy() {
    local end=$((SECONDS + 180)) waiting
    while :; do
        waiting=$(docker ps --all --filter "label=com.docker.compose.project=$project" --filter label=tiebeam.role \
            --format '{{.Label "com.docker.compose.service"}} {{.Status}}' | grep -v '(healthy)' || true)
        [ -n "$waiting" ] || return 0
        [ "$SECONDS" -lt "$end" ] || fail "these nodes aren't ready after 3 minutes; hint: scripts/testbed.sh compose logs NODE"$'\n'"$waiting"
        sleep 1
    done
}

# Starts those nodes of the list that don't run, and waits until all are ready.
start() {
    docker image inspect "$image" >/dev/null 2>&1 || fail "there is no image $image; hint: make image"
    make_disks
    write_extension
    # Its command names the new nodes. All others go on as they run, with the image that they have.
    compose up --detach certificates
    # shellcheck disable=SC2046 # Each name is an argument.
    compose up --detach --no-recreate $(names)
    # An administrator's certificate, and the program to use it with.
    rm -rf "$state/ca"
    docker cp "${project}_certificates_1:/ca" "$state/ca"
    docker cp "${project}_certificates_1:/tiebeam" "$state/tiebeam"
    wait_until_healthy
    # A machine that has just started containers may be too busy for the first try.
    admin cluster members || admin cluster members
}

up() {
    local count=${1:-5} id
    [[ $count =~ ^([3-9]|1[0-5])$ ]] || fail "the testbed has 3 to 15 nodes, not $count"
    [ ! -f "$extension" ] || fail "the testbed runs already; hint: make testbed-down, or scripts/testbed.sh add"
    mkdir -p "$state"
    printf '%s\n' 1=core-1 2=core-2 3=core-3 >"$state/nodes"
    for id in $(seq 4 "$count"); do echo "$id=edge-$((id - 3))" >>"$state/nodes"; done
    start
    echo "dashboard: http://127.0.0.1:${TIEBEAM_HTTP_PORT:-4000}; break it with scripts/partition.sh, remove it with make testbed-down"
}

add() {
    [[ ${1:-} =~ ^([0-9]+)=(core|edge)-[0-9]+$ ]] || fail "add needs a node such as 6=edge-3"
    local id=${BASH_REMATCH[1]}
    [ -f "$extension" ] || fail "the testbed doesn't run; hint: make testbed-up"
    # A node that is already in the list was added before and failed to start.
    if ! grep -qxF "$1" "$state/nodes"; then
        if [ "$id" -le 5 ] || [ "$id" -gt 100 ] || grep -qE "^$id=|=${1#*=}\$" "$state/nodes"; then
            fail "$1 can't be added: its number must be a new one from 6 to 100, and its name must be new"
        fi
        echo "$1" >>"$state/nodes"
    fi
    if [ -n "${2:-}" ]; then
        [ -f "$2" ] || fail "there is no program $2"
        has_libraries || ! readelf -lW "$2" | grep -q 'program interpreter' || fail "$2 needs libraries, and the image has none; hint: build it with -C target-feature=+crt-static"
        # A copy, since the containers would see changes of the file.
        install -D "$2" "$state/programs/${1#*=}"
    fi
    start
}

remove() {
    grep -q "=${1:?remove needs the name of a node}\$" "$state/nodes" 2>/dev/null || fail "the testbed has no node $1"
    release_disk "$1"
    compose rm --stop --force -v "$1"
    sed -i "/=$1\$/d" "$state/nodes"
    rm -f "$state/programs/$1"
    # The disk stays, as an empty one.
    [ "$(id -u)" != 0 ] || find "$state/disks/$1" -mindepth 1 -delete
    echo "$1 is gone with its data"
}

mount_backups() {
    local name
    [ -f "$extension" ] || fail "the testbed doesn't run; hint: make testbed-up"
    # The nodes run as another user.
    install -d -m 777 "$backups"
    write_extension
    for name in $(names | grep '^core-'); do
        admin cluster can-stop "$name" --wait
        compose up --detach --no-deps "$name"
        wait_until_healthy
    done
}

remove_backups() {
    rm -rf "$backups" 2>/dev/null || echo "warning: the files in $backups belong to the user of the nodes; remove them as root" >&2
}

remove_cluster() {
    [ -f "$extension" ] || { echo "the testbed doesn't run"; return; }
    for name in $(names); do release_disk "$name"; done
    scripts/partition.sh --project "$project" heal >/dev/null 2>&1 || true
    COMPOSE_PROFILES=monitoring,admin compose down --volumes --remove-orphans --timeout 30
    # Also remove the volumes of nodes that were removed before.
    docker volume ls --quiet --filter "label=com.docker.compose.project=$project" | xargs --no-run-if-empty docker volume rm >/dev/null
    if [ -d "$state/disks" ]; then
        for disk in "$state"/disks/*; do umount "$disk"; done
    fi
    ! mountpoint -q "$state/images" || umount --lazy "$state/images"
    rm -rf "$state"
}

command=${1:-}
shift || true
case $command in
up) up "$@" ;;
add) add "$@" ;;
remove) remove "$@" ;;
mount-backups) mount_backups ;;
renew) remove_cluster; up ;;
down) remove_cluster; remove_backups ;;
compose) compose "$@" ;;
admin) admin "$@" ;;
wait) wait_until_healthy ;;
*) sed -n 's/^#   //p' "$0" >&2 && exit 2 ;;
esac
