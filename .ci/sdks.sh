# shellcheck shell=bash
# For other scripts, which read this file with `source`. Installs what the examples for the DynamoDB endpoint need, into
# the build folder. Sets `python_sdk` to a virtual environment with boto3, and `javascript_sdk` to a copy of the example
# with its packages. If Python or Node.js is not usable here, the variable is empty, and the script says so.

sdk_examples=node/dynamodb/examples
python_sdk="$(realpath -m "${CARGO_TARGET_DIR:-target}")/sdks/python"
javascript_sdk="${python_sdk%/*}/javascript"

if [ -x "$python_sdk/bin/pip" ] || python3 -m venv "$python_sdk"; then
    "$python_sdk/bin/pip" install -q --disable-pip-version-check -r "$sdk_examples/python/requirements.txt"
else
    echo "NOT CHECKED HERE: the examples in Python, because python3-venv is not installed"
    python_sdk=
fi

if command -v npm >/dev/null && [ "$(node -p 'parseInt(process.versions.node)')" -ge 20 ]; then
    mkdir -p "$javascript_sdk"
    cp "$sdk_examples"/javascript/*.{js,json} .ci/calls/load.js "$javascript_sdk"
    # `npm ci` always installs everything again.
    if ! cmp -s "$javascript_sdk/package-lock.json" "$javascript_sdk/installed"; then
        (cd "$javascript_sdk" && npm ci --loglevel error --no-audit --no-fund --ignore-scripts)
        cp "$javascript_sdk/package-lock.json" "$javascript_sdk/installed"
    fi
else
    echo "NOT CHECKED HERE: the example in JavaScript, because it needs npm and Node.js 20 or newer"
    javascript_sdk=
fi
