"""An MCP server on stdio that answers each message with the message itself."""

import json
import sys

for line in sys.stdin:
    message = json.loads(line)
    print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": message}), flush=True)
