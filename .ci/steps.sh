# shellcheck shell=bash
# For `.ci/run`, which reads this file with `source`. Runs its functions `step_NAME`, and reports their results and times.

target="${CARGO_TARGET_DIR:-target}"
mkdir -p "$target/ci"
rows=()
trap 'for row in "${rows[@]}"; do kill -- "-$row" 2>/dev/null || true; done' EXIT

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
    [ "$status" = 0 ] || { echo "a step has FAILED: repeat it with .ci/run STEP"; exit 1; }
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
