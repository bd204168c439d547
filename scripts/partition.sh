#!/usr/bin/env bash
# Cuts nodes of a running cluster off from each other, kills them, and undoes it all again.
#
# The cluster runs in containers (make testbed-up) or under `tiebeam dev`. Only what this script changed is undone: its iptables rules are
# in a chain of their own, and everything else is on a list in /run.
set -euo pipefail

usage() {
    cat <<'USAGE'
usage: scripts/partition.sh [--project NAME | --dir DIR] COMMAND

  split NODES / NODES     cut two groups of nodes off from each other: split core-1,core-2 / core-3
  isolate NODES           cut nodes off from all others
  cut NODE NODE           cut the link between two nodes, and no other
  one-way FROM TO         lose what the nodes FROM send to the nodes TO, and nothing else
  flap NODE [EVERY [FOR]] isolate a node and connect it again, every 3 seconds for 30 seconds
  loss PERCENT [NODES]    lose packets at random, of all nodes or of these
  delay MS[,JITTER] [NODES]
                          hold packets back, each way, of all nodes or of these
  kill NODES              kill nodes with SIGKILL; heal starts them again
  pause NODES             freeze nodes; heal lets them go on
  fill-disk NODE          fill the node's file system, if it is a small one
  hang-disk NODES [FOR]   let writes to the disks of testbed nodes wait, for 600 seconds
  release-disk NODES      let those writes go on
  restore NODE [BEHIND]   take a snapshot of a running node's disk, and 3 seconds later kill the node and put the snapshot back;
                          the node BEHIND is killed before those seconds, and heal starts both
  late-volume NODES       restart nodes with empty data directories; heal restarts them with their data
  reinstall NODE          kill a node and delete its data; heal starts it
  copy NODE [BESIDE]      start a copy of a running node; with BESIDE, the copy and these nodes are cut off from the others
  heal                    undo everything that this script did
  status                  print what this script did and hasn't undone

NODES are names separated by commas. Without --project (of docker-compose) or --dir (of tiebeam dev) it is the testbed if that runs, or
else the cluster in .tiebeam/dev. The commands from hang-disk to copy need the testbed.
USAGE
}

fail() { echo "error: $*" >&2; exit 1; }

# --- The two kinds of cluster. Each says which nodes there are, how to match packets between two, and how to reach a process.

containers() { docker ps --all --filter "label=com.docker.compose.project=$project" --filter label=tiebeam.role "$@"; }

container_of() {
    local id
    id=$(containers --quiet --filter "label=com.docker.compose.service=$1")
    [ -n "$id" ] || fail "there is no container of $1 any more"
    echo "$id"
}

list_nodes() {
    if [ -n "$project" ]; then
        containers --format '{{.Label "com.docker.compose.service"}}' | sort
    else
        find "$dir" -maxdepth 1 \( -name 'core-*.toml' -o -name 'edge-*.toml' \) -printf '%f\n' | sed 's/\.toml$//' | sort
    fi
}

# Fills the table `address`: where each node listens for the others, ADDRESS or ADDRESS:PORT.
declare -A address
find_addresses() {
    local node at
    if [ -n "$project" ]; then
        # A container that doesn't run has no address, but the testbed's have a fixed one.
        while read -r node at; do address[$node]=$at; done < <(containers --quiet | xargs docker inspect --format \
            '{{index .Config.Labels "com.docker.compose.service"}} {{range .NetworkSettings.Networks}}{{if .IPAddress}}{{.IPAddress}}{{else if .IPAMConfig}}{{.IPAMConfig.IPv4Address}}{{end}}{{end}}')
    else
        for node in $(list_nodes); do address[$node]=$(sed -n 's/^quic = "\(.*\)"$/\1/p' "$dir/$node.toml"); done
    fi
}

# Arguments of iptables for packets from a node (s) or to it (d).
match() {
    local at=${address[$2]}
    if [[ $at == *:* ]]; then echo "-$1 ${at%:*} --${1}port ${at##*:}"; else echo "-$1 $at"; fi
}

process_of() { pgrep -f -- "--config $dir/$1\.toml\$"; }

data_of() {
    if [ -n "$project" ]; then
        docker inspect --format '{{range .Mounts}}{{if eq .Destination "/var/lib/tiebeam"}}{{.Name}}{{end}}{{end}}' "$(container_of "$1")" |
            xargs docker volume inspect --format '{{with .Options}}{{.device}}{{else}}{{$.Mountpoint}}{{end}}'
    else
        echo "$dir/$1"
    fi
}

# --- Rules.

# Makes the chain and has the kernel use it.
open_chain() {
    [ "$(id -u)" = 0 ] || fail "only root can change what the network passes on; hint: use sudo"
    command -v iptables >/dev/null || fail "iptables is missing; hint: apt-get install iptables"
    if [ -n "$project" ] && [ "$(cat /proc/sys/net/bridge/bridge-nf-call-iptables 2>/dev/null)" != 1 ]; then
        fail "iptables doesn't see what containers send each other; hint: modprobe br_netfilter && sysctl net.bridge.bridge-nf-call-iptables=1"
    fi
    find_addresses
    iptables -w -n -L "$chain" >/dev/null 2>&1 || iptables -w -N "$chain"
    iptables -w -C "$hook" -j "$chain" 2>/dev/null || iptables -w -I "$hook" -j "$chain"
}

rules() { [ "$(id -u)" != 0 ] || iptables -w -S "$chain" 2>/dev/null | grep '^-A' || true; }

close_chain() {
    [ "$(id -u)" = 0 ] && iptables -w -n -L "$chain" >/dev/null 2>&1 || return 0
    while iptables -w -C "$hook" -j "$chain" 2>/dev/null; do iptables -w -D "$hook" -j "$chain"; done
    iptables -w -F "$chain"
    iptables -w -X "$chain"
}

# Adds a rule for each pair of a node in $2 and one in $3, all at once. $1 says what for, the rest what happens to the packets. A rule that
# delays ends the chain for its packets, so it comes last.
add_rules() {
    local label=$1 from=$2 to=$3 a b text='*filter'
    shift 3
    local way=-I
    [[ "$*" != *NFQUEUE* ]] || way=-A
    for a in $from; do
        for b in $to; do
            [ "$a" != "$b" ] || continue
            if [ -z "${address[$a]}" ] || [ -z "${address[$b]}" ]; then continue; fi
            text+=$'\n'"$way $chain -p udp $(match s "$a") $(match d "$b") -m comment --comment \"$label\" $*"
        done
    done
    iptables-restore -w --noflush <<<"$text"$'\nCOMMIT'
}

remove_rules() {
    local found
    found=$(rules | grep -F -- "--comment \"$1\"" | sed 's/^-A/-D/' || true)
    [ -z "$found" ] || iptables-restore -w --noflush <<<$'*filter\n'"$found"$'\nCOMMIT'
    [ -n "$(rules)" ] || close_chain
}

# --- Faults that removing the rules doesn't undo. The list has a line for each: WHAT NODE DETAIL.

note() { mkdir -p "$state" && printf '%s\t%s\t%s\n' "$1" "$2" "$3" >>"$state/undo"; }

undo() {
    local what=$1 node=$2 detail=$3
    case $what in
    kill)
        if [ -z "$project" ] && process_of "$node" >/dev/null; then return; fi
        if [ -n "$project" ]; then docker start "$(container_of "$node")" >/dev/null; else "$detail" dev start "$node" --dir "$dir" >/dev/null; fi
        echo "$node was started again"
        ;;
    pause)
        if [ -n "$project" ]; then docker unpause "$(container_of "$node")" >/dev/null; else kill -CONT "$detail"; fi
        echo "$node goes on"
        ;;
    fill-disk) rm -f "$detail" && echo "$node has room on its disk again" ;;
    late-volume) mount_volume "$node" && echo "$node was started again with its data" ;;
    copy) remove_copy "$detail" && echo "the copy of $node is gone" ;;
    delay) kill "$detail" ;;
    esac
}

# --- Hung disks. Each has a file hung/NODE with the id of the process that hung it.

# Prints where a node's disk is mounted. Fails unless testbed.sh made that file system, since freezing another could hang the machine.
own_disk_of() {
    local disk=/run/$project/disks/$1 device
    if [ -n "$project" ] && device=$(findmnt --noheadings --output SOURCE --mountpoint "$disk") &&
        [ "$(losetup --noheadings --output BACK-FILE "$device" 2>/dev/null)" = "/run/$project/images/$1" ]; then
        echo "$disk"
    else
        fail "$1 has no file system that the testbed made on a loop device; hint: make testbed-up, as root"
    fi
}

hung_nodes() { ls "$state/hung" 2>/dev/null || true; }

refuse_if_hung() { [ ! -f "$state/hung/$1" ] || fail "the disk of $1 hangs; hint: scripts/partition.sh ${scope_option}release-disk $1"; }

hang_disk() {
    local disk
    refuse_if_hung "$1"
    disk=$(own_disk_of "$1")
    mkdir -p "$state/hung"
    echo $$ >"$state/hung/$1"
    release_later "$1" "$2" </dev/null >/dev/null 2>&1 &
    fsfreeze --freeze "$disk"
}

# Releases a disk after $2 seconds, in case the program that hung it was killed. Ends early if another command releases it.
release_later() {
    local end=$((SECONDS + $2))
    trap '' HUP INT
    trap 'end=0' TERM
    while sleep 1 || true; [ "$(cat "$state/hung/$1")" = $$ ]; do
        [ "$SECONDS" -lt "$end" ] || release_disk "$1"
    done
}

release_disk() {
    local disk
    disk=$(own_disk_of "$1") || return
    # It fails if the file system isn't frozen.
    if fsfreeze --unfreeze "$disk" 2>/dev/null; then echo "the disk of $1 answers again"; fi
    rm -f "$state/hung/$1"
}

# --- Snapshots, late volumes and copies. They change only file systems that testbed.sh has made.

# Also ends a container that Docker is about to restart.
power_off() { docker stop --time 0 "$(container_of "$1")" >/dev/null; }

# Runs a command while nothing can be written to the disk that is mounted at $1.
while_frozen() {
    local disk=$1 status=0
    shift
    fsfreeze --freeze "$disk"
    "$@" || status=$?
    fsfreeze --unfreeze "$disk"
    return "$status"
}

# Copies blocks, as a hypervisor does, so that the restored files have their former inodes and times.
take_snapshot() {
    local disk image=/run/$project/images/$1
    disk=$(own_disk_of "$1")
    while_frozen "$disk" cp --sparse=always "$image" "$image.snapshot"
}

restore_snapshot() {
    local disk image=/run/$project/images/$1
    disk=$(own_disk_of "$1")
    umount "$disk"
    mv "$image.snapshot" "$image"
    mount -o loop,discard,noatime "$image" "$disk"
}

# Starts a node without its data. Its configuration stays, as in a container whose volume has only `node.dir`.
start_without_volume() {
    local disk
    disk=$(own_disk_of "$1")
    mv --no-target-directory "$disk/data" "$disk/data.late"
    note late-volume "$1" -
    docker start "$(container_of "$1")" >/dev/null
}

mount_volume() {
    local disk
    disk=$(own_disk_of "$1") && power_off "$1" && rm -rf "$disk/data" && mv "$disk/data.late" "$disk/data" &&
        docker start "$(container_of "$1")" >/dev/null
}

copy_files() {
    local disk
    disk=$(own_disk_of "$1")
    note copy "$1" "$project-copy-of-$1"
    while_frozen "$disk" cp -a "$disk" "/run/$project/images/$project-copy-of-$1"
}

# Runs the copied files of the node $1 at the address $2.
start_copy() {
    local name=$project-copy-of-$1 image
    image=$(docker inspect --format '{{.Image}}' "$(container_of "$1")")
    docker run --detach --name "$name" --network "${project}_default" --ip "$2" --read-only --cap-drop ALL \
        --volume "/run/$project/images/$name:/var/lib/tiebeam" "$image" node run --config /var/lib/tiebeam/node.toml >/dev/null
}

remove_copy() {
    docker rm --force "$1" >/dev/null 2>&1 || true
    rm -rf "/run/$project/images/${1:?}"
}

# --- Commands.

# Reads names separated by commas; prints them in a line.
nodes() {
    local name known
    known=$(list_nodes)
    for name in ${1//,/ }; do
        grep -qxF -- "$name" <<<"$known" || fail "there is no node $name; the nodes are $(xargs <<<"$known")"
        printf '%s ' "$name"
    done
}

others() { list_nodes | { grep -vxF -f <(xargs -n 1 <<<"$1") || true; } | xargs; }

undone_by() { echo "undo it with: scripts/partition.sh ${scope_option}heal"; }

heal() {
    local what node detail had hung failed=0
    # Disks come first, because undoing other faults writes to them.
    hung=$(hung_nodes)
    for node in $hung; do release_disk "$node" || failed=1; done
    had=$(rules)
    close_chain
    [ -z "$had" ] || echo "all nodes reach each other again"
    if [ -f "$state/undo" ]; then
        while IFS=$'\t' read -r what node detail; do
            # A fault that can't be undone must not prevent undoing the others.
            (undo "$what" "$node" "$detail") || { echo "error: $what of $node can't be undone" >&2; failed=1; }
        done <"$state/undo"
    elif [ -z "$had$hung" ]; then
        echo "there is nothing to undo"
    fi
    rm -rf "$state"
    return "$failed"
}

print_status() {
    local found
    found=$(rules | sed -n 's/.*--comment "\([^"]*\)".*/\1/p' | sort | uniq)
    [ ! -f "$state/undo" ] || found+=$'\n'$(grep -v '^delay' "$state/undo" | cut -f 1,2 | tr '\t' ' ')
    found+=$'\n'$(hung_nodes | sed 's/^/hang-disk /')
    found=$(grep . <<<"$found" || true)
    if [ -n "$found" ]; then echo "$found"; else echo "no faults"; fi
}

project=${TIEBEAM_PROJECT:-} dir='' scope_option=''
while [[ ${1:-} == --* ]]; do
    case $1 in
    --project) project=${2:?--project needs a name} && scope_option="--project $2 " ;;
    --dir) dir=${2:?--dir needs a directory} && scope_option="--dir $2 " ;;
    --help) usage && exit ;;
    *) fail "unknown option $1; hint: scripts/partition.sh --help" ;;
    esac
    shift 2
done
[ $# -gt 0 ] || { usage >&2; exit 2; }
command=$1
shift

if [ -z "$project$dir" ]; then
    project=tiebeam-testbed
    if ! docker version >/dev/null 2>&1 || [ -z "$(containers --quiet)" ]; then project='' dir=.tiebeam/dev; fi
fi
if [ -n "$project" ]; then
    [ -n "$(containers --quiet)" ] || fail "docker-compose project $project has no nodes; hint: make testbed-up"
    scope=project:$project hook=DOCKER-USER
else
    [ -f "$dir/core-1.toml" ] || fail "there is no local cluster in $dir; hint: make testbed-up, or tiebeam dev"
    dir=$(realpath "$dir") hook=INPUT
    scope=dir:$dir
fi
number=$(cksum <<<"$scope" | cut -d ' ' -f 1)
chain=TIEBEAM-$number
state=/run/tiebeam-faults/$number
[ "$(id -u)" = 0 ] || state=${XDG_RUNTIME_DIR:-/tmp}/tiebeam-faults-$number

case $command in
split)
    if [ $# != 3 ] || [ "$2" != / ]; then fail "expected two groups with a slash between them: split core-1,core-2 / core-3"; fi
    a=$(nodes "$1")
    b=$(nodes "$3")
    open_chain
    add_rules "split $1 / $3" "$a" "$b" -j DROP
    add_rules "split $1 / $3" "$b" "$a" -j DROP
    echo "$1 and $3 don't reach each other; $(undone_by)"
    rest=$(others "$a $b")
    [ -z "$rest" ] || echo "both groups still reach ${rest// /, }"
    ;;
isolate)
    a=$(nodes "${1:?isolate needs a node}")
    open_chain
    add_rules "isolate $1" "$a" "$(list_nodes | xargs)" -j DROP
    add_rules "isolate $1" "$(others "$a")" "$a" -j DROP
    echo "$1 reaches no other node; $(undone_by)"
    ;;
cut)
    if [ $# != 2 ] || [ "$1" = "$2" ]; then fail "expected two nodes: cut core-1 edge-2"; fi
    a=$(nodes "$1")
    b=$(nodes "$2")
    open_chain
    add_rules "cut $1 $2" "$a" "$b" -j DROP
    add_rules "cut $1 $2" "$b" "$a" -j DROP
    echo "the link between $1 and $2 is cut; $(undone_by)"
    ;;
one-way)
    a=$(nodes "${1:?one-way needs two nodes}")
    b=$(nodes "${2:?one-way needs two nodes}")
    open_chain
    add_rules "one-way $1 $2" "$a" "$b" -j DROP
    echo "nothing of what $1 sends arrives at $2; $(undone_by)"
    ;;
flap)
    a=$(nodes "${1:?flap needs a node}")
    every=${2:-3} for=${3:-30}
    open_chain
    trap 'remove_rules "flap $1"; echo "$1 reaches the others again"' EXIT
    echo "$1 is cut off and connected again every $every s, for $for s or until Ctrl-C"
    end=$((SECONDS + for))
    while [ "$SECONDS" -lt "$end" ]; do
        add_rules "flap $1" "$a" "$(others "$a")" -j DROP
        add_rules "flap $1" "$(others "$a")" "$a" -j DROP
        sleep "$every"
        remove_rules "flap $1"
        sleep "$every"
    done
    ;;
loss)
    percent=${1:?loss needs a percentage}
    [[ $percent =~ ^(100|[0-9]{1,2})(\.[0-9]+)?$ ]] || fail "loss needs a percentage up to 100, not $percent"
    all=$(list_nodes | xargs)
    a=$(nodes "${2:-${all// /,}}")
    random="-m statistic --mode random --probability $(awk "BEGIN { print $percent / 100 }")"
    open_chain
    # shellcheck disable=SC2086 # These are several arguments.
    add_rules "loss $*" "$a" "$all" $random -j DROP
    # shellcheck disable=SC2086
    add_rules "loss $*" "$(others "$a")" "$a" $random -j DROP
    echo "$percent % of the packets of ${2:-all nodes} are lost; $(undone_by)"
    ;;
delay)
    delay=${1:?delay needs milliseconds}
    [[ $delay =~ ^[0-9]+(,[0-9]+)?$ ]] || fail "delay needs milliseconds, and perhaps their jitter behind a comma, not $delay"
    all=$(list_nodes | xargs)
    a=$(nodes "${2:-${all// /,}}")
    jitter=0
    [[ $delay != *,* ]] || jitter=${delay#*,}
    queue=$(($(cksum <<<"$scope $*" | cut -d ' ' -f 1) % 65535))
    open_chain
    mkdir -p "$state"
    : >"$state/delay-$queue"
    nohup "$(dirname "$0")/delay-packets.py" "$queue" "${delay%,*}" "$jitter" >>"$state/delay-$queue" 2>&1 </dev/null &
    note delay "$*" $!
    until grep -q ready "$state/delay-$queue"; do
        kill -0 $! 2>/dev/null || fail "packets can't be delayed: $(tail -n 1 "$state/delay-$queue")"
        sleep 0.1
    done
    add_rules "delay $*" "$a" "$all" -j NFQUEUE --queue-num "$queue" --queue-bypass
    add_rules "delay $*" "$(others "$a")" "$a" -j NFQUEUE --queue-num "$queue" --queue-bypass
    echo "packets of ${2:-all nodes} take ${delay%,*} ms longer each way; $(undone_by)"
    ;;
kill | pause)
    a=$(nodes "${1:?$command needs a node}")
    for node in $a; do
        # No signal reaches a process that waits for its disk.
        refuse_if_hung "$node"
        pid='' detail=-
        if [ -z "$project" ]; then
            pid=$(process_of "$node") || fail "$node doesn't run; hint: tiebeam dev start $node --dir $dir"
            detail=$pid
            # The same program starts it again, whatever is installed.
            [ "$command" = pause ] || detail=$(readlink "/proc/$pid/exe")
        fi
        case $command in
        kill) if [ -n "$project" ]; then docker kill "$(container_of "$node")" >/dev/null; else kill -KILL "$pid"; fi ;;
        pause) if [ -n "$project" ]; then docker pause "$(container_of "$node")" >/dev/null; else kill -STOP "$pid"; fi ;;
        esac
        note "$command" "$node" "$detail"
    done
    if [ "$command" = kill ]; then echo "$1 killed; $(undone_by)"; else echo "$1 frozen; $(undone_by)"; fi
    ;;
fill-disk)
    nodes "${1:?fill-disk needs a node}" >/dev/null
    refuse_if_hung "$1"
    data=$(data_of "$1")
    size=$(df --output=size --block-size=1M "$data" | tail -n 1)
    [ "$size" -le 4096 ] || fail "the disk of $1 has $((size / 1024)) GB and other programs' files; hint: put the node's directory on a small file system, as make testbed-up does for root"
    note fill-disk "$1" "$data/filled-by-partition.sh"
    # Nearly all at once. This fails if the node has taken space meanwhile, and dd then fills all of it.
    room=$(df --output=avail --block-size=1M "$data" | tail -n 1)
    [ "$room" -lt 3 ] || fallocate --length "$((room - 2))M" "$data/filled-by-partition.sh" 2>/dev/null || true
    # Fill the remaining space. The command fails when the disk is full, as intended.
    dd if=/dev/zero of="$data/filled-by-partition.sh" bs=64K oflag=append conv=notrunc 2>/dev/null || true
    echo "the disk of $1 is full; $(undone_by)"
    ;;
hang-disk)
    a=$(nodes "${1:?hang-disk needs a node}")
    for=${2:-600}
    [[ $for =~ ^[1-9][0-9]*$ ]] || fail "hang-disk needs a number of seconds, not $for"
    for node in $a; do hang_disk "$node" "$for"; done
    echo "the disk of $1 hangs; it answers again in $for s, or $(undone_by)"
    ;;
release-disk)
    a=$(nodes "${1:?release-disk needs a node}")
    for node in $a; do release_disk "$node"; done
    ;;
restore)
    if [ $# -gt 2 ] || [[ ${1:-,} == *,* ]] || [ "$1" = "${2:-}" ]; then fail "expected one node, or two: restore core-2 core-3"; fi
    a=$(nodes "$1${2:+,$2}")
    for node in $a; do refuse_if_hung "$node"; done
    take_snapshot "$1"
    if [ $# = 2 ]; then
        note kill "$2" -
        power_off "$2"
    fi
    # The cluster acknowledges writes that the snapshot lacks.
    sleep 3
    note kill "$1" -
    power_off "$1"
    restore_snapshot "$1"
    echo "$1 is down, and its disk is back at a snapshot${2:+, while $2 is down too}; start it with: scripts/partition.sh ${scope_option}heal"
    ;;
late-volume)
    a=$(nodes "${1:?late-volume needs a node}")
    for node in $a; do
        refuse_if_hung "$node"
        disk=$(own_disk_of "$node")
        [ ! -e "$disk/data.late" ] || fail "$node runs without its data already; $(undone_by)"
    done
    for node in $a; do power_off "$node"; done
    for node in $a; do start_without_volume "$node"; done
    echo "$1 restarted with empty data directories; $(undone_by)"
    ;;
reinstall)
    [[ ${1:-,} != *,* ]] || fail "expected one node: reinstall core-2"
    nodes "$1" >/dev/null
    refuse_if_hung "$1"
    disk=$(own_disk_of "$1")
    note kill "$1" -
    power_off "$1"
    rm -rf "$disk/data"
    echo "$1 is down, and has lost its data; start it with: scripts/partition.sh ${scope_option}heal"
    ;;
copy)
    [[ ${1:-,} != *,* ]] || fail "expected one node, and perhaps those on the side of its copy: copy core-2 core-3"
    nodes "$1" >/dev/null
    b=$(nodes "${2:-}")
    refuse_if_hung "$1"
    ! grep -qs '^copy' "$state/undo" || fail "a copy runs already; $(undone_by)"
    copy_files "$1"
    find_addresses
    # Above the fixed addresses of the nodes, and below those that Docker gives out.
    address[copy]=${address[$1]%.*}.120
    if [ -n "$b" ]; then
        open_chain
        add_rules "copy $*" "copy $b" "$(others "$b")" -j DROP
        add_rules "copy $*" "$(others "$b")" "copy $b" -j DROP
    fi
    start_copy "$1" "${address[copy]}"
    echo "a copy of $1 runs${2:+, cut off with $2}; $(undone_by)"
    ;;
heal) heal ;;
status) print_status ;;
help) usage ;;
*) fail "unknown command $command; hint: scripts/partition.sh --help" ;;
esac
