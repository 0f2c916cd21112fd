"""The official `openai`, `anthropic` and `mcp` libraries as people use them, in the environment of harness/locks/clients.txt.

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


async def every_api(url, key):
    """Ask for the replies of `vllm_responses.every_api`, and return the output tokens that the clients read."""
    import anthropic
    import openai

    def reply(name, **more):
        return {"model": "llama", "extra_headers": {"x-reply": name}, **more}

    said = [{"role": "user", "content": "Hello"}]
    async with http() as web:
        settings = {"api_key": key, "max_retries": 0, "http_client": web}
        client = openai.AsyncOpenAI(base_url=f"{url}/v1", **settings)
        azure = openai.AsyncAzureOpenAI(azure_endpoint=url, api_version="2024-10-21", **settings)
        messages = anthropic.AsyncAnthropic(base_url=url, **settings).messages
        chats = [await each.chat.completions.create(**reply("chat", messages=said)) for each in (client, azure)]
        chunks = await client.chat.completions.create(**reply("chat stream", messages=said, stream=True))
        chats.append([chunk async for chunk in chunks][-1])
        others = [await client.responses.create(**reply("responses", input="Hello"))]
        events = await client.responses.create(**reply("responses stream", input="Hello", stream=True))
        others.append([event async for event in events][-1].response)
        others.append(await messages.create(**reply("messages", messages=said, max_tokens=50)))
        async with messages.stream(**reply("messages stream", messages=said, max_tokens=50)) as events:
            others.append(await events.get_final_message())
        await client.embeddings.create(**reply("embeddings", input="Hello"))
        await client.audio.transcriptions.create(**reply("audio", file=("call; part 2.wav", b"RIFF")))
        refusal = ""
        try:
            await messages.create(model="llama-draft", messages=said, max_tokens=50)
        except anthropic.PermissionDeniedError as error:
            refusal = str(error)
    outputs = [each.usage.completion_tokens for each in chats] + [each.usage.output_tokens for each in others]
    return {"outputs": outputs, "refusal": refusal}


async def tool(url, key, name, arguments):
    import mcp
    from mcp.client import streamable_http

    async with (
        http(key) as web,
        mcp.Client(streamable_http.streamable_http_client(f"{url}/mcp", http_client=web)) as client,
    ):
        result = await client.call_tool(name, arguments)
        text = result.content[0].text
        return {"message": text, "data": result.meta["dev.muster/refusal"]} if result.is_error else {"text": text}


async def login(url):
    """Find where to log in, by the steps of the library's OAuth client."""
    from mcp.client.auth import utils

    async with http() as web:
        refused = await web.post(f"{url}/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "tools/list"})
        answer = await web.get(utils.extract_resource_metadata_from_www_auth(refused))
        return (await utils.handle_protected_resource_response(answer)).model_dump(mode="json")


async def together(*calls):
    return await asyncio.gather(*(FUNCTIONS[name](*arguments) for name, *arguments in calls))


FUNCTIONS = {"chat": chat, "every_api": every_api, "tool": tool, "login": login, "together": together}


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
