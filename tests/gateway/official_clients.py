"""The official `openai` and `mcp` libraries as people use them; runs in the environment of harness/locks/clients.txt.

python official_clients.py serve PORT       an MCP server
python official_clients.py                  answers each line of JSON, [function, arguments...], with one
"""

import asyncio
import json
import ssl
import sys


def http(key=""):
    import httpx2

    headers = {"authorization": f"Bearer {key}"} if key else {}
    return httpx2.AsyncClient(verify=ssl.create_default_context(), headers=headers, timeout=120, trust_env=False)


async def chat(url, key, model="llama", stream=False, more=None):
    import openai

    async with openai.AsyncOpenAI(base_url=f"{url}/v1", api_key=key, max_retries=0, http_client=http()) as client:
        asked = {"model": model, "messages": [{"role": "user", "content": "Hello"}], "extra_body": more}
        try:
            if not stream:
                answer = await client.chat.completions.create(**asked)
                return {"tokens": answer.usage.total_tokens, "server": answer.system_fingerprint}
            chunks = await client.chat.completions.create(**asked, stream=True, stream_options={"include_usage": True})
            last = [chunk async for chunk in chunks][-1]
            return {"tokens": last.usage.total_tokens, "server": last.system_fingerprint}
        except openai.APIStatusError as error:
            return {"error": type(error).__name__, "code": error.code, "message": str(error)}


async def tool(url, key, name, arguments):
    import mcp
    from mcp.client import streamable_http

    async with (
        http(key) as web,
        mcp.Client(streamable_http.streamable_http_client(f"{url}/mcp", http_client=web)) as client,
    ):
        try:
            return {"text": (await client.call_tool(name, arguments)).content[0].text}
        except mcp.MCPError as error:
            return {"message": str(error), "data": error.error.data}


async def login(url):
    """Find where to log in, by the steps of the library's OAuth client."""
    from mcp.client.auth import utils

    async with http() as web:
        refused = await web.post(f"{url}/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "tools/list"})
        answer = await web.get(utils.extract_resource_metadata_from_www_auth(refused))
        return (await utils.handle_protected_resource_response(answer)).model_dump(mode="json")


async def together(*calls):
    return await asyncio.gather(*(FUNCTIONS[name](*arguments) for name, *arguments in calls))


FUNCTIONS = {"chat": chat, "tool": tool, "login": login, "together": together}


def serve(port):
    from mcp.server import mcpserver

    server = mcpserver.MCPServer("tools")

    @server.tool()
    def pay(amount: int) -> str:
        return f"paid {amount}"

    @server.tool()
    def balance() -> str:
        return "100"

    asyncio.run(server.run_streamable_http_async(port=port))


if __name__ == "__main__":
    if sys.argv[1:]:
        serve(int(sys.argv[2]))
    else:
        import openai  # noqa: F401 takes seconds, which pass while the cluster starts

        for line in sys.stdin:
            name, *arguments = json.loads(line)
            print(json.dumps(asyncio.run(FUNCTIONS[name](*arguments))), flush=True)
