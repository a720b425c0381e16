"""Lets schemathesis send JSON lines: their text is sent unchanged."""

import schemathesis


@schemathesis.serializer("application/x-ndjson")
def json_lines(context, value):
    return (
        value if isinstance(value, bytes) else str(value).encode(errors="surrogatepass")
    )
