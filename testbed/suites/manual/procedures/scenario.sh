# shellcheck shell=bash
# What happens to the cluster between the sections of docs/operations/nodes.md. run.sh runs this in the page's shell.

# The page leaves a loop only after a failure, which `set -e` doesn't notice there.
break() { exit 1; }

# Takes the place of the function in docs/operations/install-from-files.md. The id comes from the directory that the page has written.
install_node() {
    local id
    id=$(sed -n 's/^id = //p' "nodes/$1/node.toml")
    [ -n "$id" ] || exit 1
    # The testbed starts the first five nodes of a cluster itself.
    [ "$id" -le 5 ] || "$TESTBED" add "$id=$1"
}

# Loses nodes with their disks.
lose() {
    local name
    "$TESTBED" compose kill "$@"
    for name in "$@"; do "$TESTBED" remove "$name"; done
}

check_data() {
    tiebeam kv get color | grep blue
    test "$(tiebeam topic consume orders --output json | wc -l)" = 100
    tiebeam workflow show hello-1
}

before() {
    printf '\n== %s\n' "$1" >&2
    case $1 in
    "Restore a deleted topic")
        tiebeam topic delete orders
        ;;
    "Bring back a majority that is down")
        "$TESTBED" compose kill core-1 core-2
        ;;
    "Change the replicas of a topic")
        tiebeam topic create clicks --replicas 1
        ;;
    "Replace a lost core")
        lose core-3
        ;;
    "Recover from the loss of a majority")
        lose core-2 core-5
        # The survivor must have noticed.
        sleep 10
        ;;
    "Restore everything into a new cluster")
        "$TESTBED" renew
        ;;
    esac
}

after() {
    case $1 in
    "Prepare your shell")
        new_nodes --edges 4=edge-1,5=edge-2
        tiebeam kv put color blue
        tiebeam topic create orders --partitions 6
        seq 100 | tiebeam topic produce orders
        echo '{"StartAt": "Done", "States": {"Done": {"Type": "Succeed"}}}' >hello.asl.json
        tiebeam workflow deploy hello.asl.json
        tiebeam workflow start hello --id hello-1 --wait
        ;;
    "Work on a host")
        # `set -e` doesn't notice a failure before `&&`, and then the second command hasn't run.
        grep -x 'core-2 sudo systemctl stop tiebeam' ssh.log
        ;;
    "Upgrade")
        # The old program can't run after the cluster version was raised.
        export TIEBEAM_IMAGE=tiebeam:next
        ;;
    "Save and restore the keys")
        # The page has restored a key that exists. This restores one that doesn't.
        tiebeam kv delete color
        tiebeam kv restore keys.json --replace
        ;;
    "Remove a core node")
        grep -x 'core-4 sudo systemctl disable --now tiebeam' ssh.log
        ;;
    esac
    "$TESTBED" wait
    check_data
}
