# shellcheck shell=bash
# For `.ci/run` and `.ci/deep`, which read this file with `source`. Runs their functions `step_NAME`, and reports the results and times.
#
# A script names its steps in four lists:
# - `first` runs alone, and makes the build;
# - `with_nodes` follows, one step after the other;
# - `in_background` has further rows of steps, which run meanwhile with the lowest priority;
# - `need_build` has the steps that use the programs of the step `build`.
# shellcheck disable=SC2154  # The script sets these lists.

# With huge pages in its allocator, rustc takes a tenth less time for a large package.
export MALLOC_CONF="${MALLOC_CONF:-thp:always,metadata_thp:always,dirty_decay_ms:-1}"

# A check that lacks a prerequisite says so. That fails its step, unless the line has one of these reasons.
excused=("RustSec's database cannot be reached")
[ "$(id -u)" = 0 ] || excused+=(root namespaces)

target="${CARGO_TARGET_DIR:-target}"
mkdir -p "$target/ci"
rows=()
trap 'for row in "${rows[@]}"; do kill -- "-$row" 2>/dev/null || true; done' EXIT

step_tools() { .ci/tools.sh; }

# Runs tests of the consistency suite. The first argument is the folder with the programs.
run_suite() {
    local suite=("$1/quoit-jepsen" all "${@:2}")
    if [ "$(id -u)" != 0 ] || ! command -v nft || ! unshare --net --mount --pid --fork true; then
        echo "NOT TESTED HERE: partitions and lost packets, because they need root, namespaces and nft"
        suite+=(--network loopback)
    fi
    "${suite[@]}"
}

# Runs the named steps, or else all.
run_steps() {
    if [ $# -gt 0 ]; then
        check_names "$@"
        for name in "${need_build[@]}"; do
            [[ " $* " != *" $name "* || "$1" = build ]] || set -- build "$@"
        done
        start_row 0 "$@"
    else
        start_row 0 "${first[@]}"
        wait_for_rows
        start_row 0 "${with_nodes[@]}"
        for row in "${in_background[@]}"; do
            read -ra steps <<<"$row"
            start_row 19 "${steps[@]}"
        done
    fi
    wait_for_rows
    echo "all steps have passed in $SECONDS s"
}

# Ends the script unless all arguments are names of steps.
check_names() {
    for name; do
        declare -F "step_$name" >/dev/null && continue
        echo "there is no step $name: choose from $(compgen -A function step_ | cut -c 6- | xargs)" >&2
        exit 2
    done
}

# Runs steps one after the other, in the background. The first argument is their niceness. A row has a process group of its
# own, so that all of it can be ended.
start_row() {
    set -m
    (
        set +m
        [ "$1" = 0 ] || renice -n "$1" -p "$BASHPID" >/dev/null
        failures=0
        for name in "${@:2}"; do run_step "$name"; done
        [ "$failures" = 0 ]
    ) </dev/null &
    set +m
    rows+=($!)
}

# Waits for all rows, and ends the script if a step has failed.
wait_for_rows() {
    local status=0
    for row in "${rows[@]}"; do wait "$row" || status=1; done
    rows=()
    [ "$status" = 0 ] || { echo "a step has FAILED: repeat it with $0 STEP"; exit 1; }
}

# Runs a step, prints its line, and counts it in `failures` if it fails.
run_step() {
    local log="$target/ci/$1.log" TIMEFORMAT='%0R %0U %0S' result=passed status untested waited user system
    # In the condition of an `if` or before `||`, the step would go on after an error.
    set +e
    { time { (set -e; "step_$1") >"$log" 2>&1; }; } 2>"$log.time"
    status=$?
    set -e
    untested="$(grep -aoE 'NOT (TESTED|CHECKED) HERE.*' "$log" | sort -u || true)"
    if [ "$status" != 0 ]; then
        result=FAILED
        grep -av ' \.\.\. ok$' "$log" || true
    elif [ -n "$untested" ] && grep -qvFf <(printf '%s\n' "${excused[@]:?}") <<<"$untested"; then
        result=FAILED
    fi
    [ "$result" = passed ] || failures=$((failures + 1))
    read -r waited user system <"$log.time"
    printf '%-12s  %s in %4s s, with %4s s of processor time\n' "$1" "$result" "$waited" "$((user + system))"
    [ -z "$untested" ] || echo "$untested"
}
