"""The Python SDKs as people use them, in the environment of harness/locks/agents.txt.

python programs.py FUNCTION ARGUMENT...      prints the function's result as JSON
"""

import asyncio
import json
import re
import ssl
import sys
from pathlib import Path
from typing import Annotated


def http(**settings):
    import httpx2

    return httpx2.AsyncClient(verify=ssl.create_default_context(), timeout=120, trust_env=False, **settings)


async def serve(port, ledger):
    """Serve tools, which write each payment into the file `ledger`."""
    import pydantic
    from mcp.server.mcpserver import Elicit, MCPServer, Resolve

    server = MCPServer("tools")

    class Confirmation(pydantic.BaseModel):
        ok: bool

    def confirm() -> Elicit[Confirmation]:
        return Elicit("Really?", Confirmation)

    def confirm_again(first: Annotated[Confirmation, Resolve(confirm)]) -> Elicit[Confirmation]:
        return Elicit("Quite sure?", Confirmation)

    def booked(text):
        with Path(ledger).open("a") as file:
            print(text, file=file)
        return text

    @server.tool()
    def pay(amount: int) -> str:
        return booked(f"paid {amount}")

    @server.tool()
    def refund(amount: int, confirmation: Annotated[Confirmation, Resolve(confirm_again)]) -> str:
        return booked(f"refunded {amount}")

    for name in ("read_note", "write_note", "drop"):
        server.add_tool(lambda: "done", name=name)
    await server.run_streamable_http_async(host="127.0.0.1", port=int(port))


async def log_in(url, *tools):
    import mcp
    from mcp.client import oauth, streamable_http

    logins = []

    async def note(request):
        if request.url.path == "/auth":
            logins.append(request.url.params.get("scope", "").replace(" offline_access", ""))

    async def browse(address):
        async with http(follow_redirects=True, event_hooks={"request": [note]}) as browser:
            (await browser.get(address)).raise_for_status()

    async def open_url(address):
        browsers.create_task(browse(address))

    async with (
        asyncio.TaskGroup() as browsers,
        http(auth=oauth.BrowserAuth("test", open_url=open_url, http_client_factory=http)) as web,
        mcp.Client(streamable_http.streamable_http_client(url, http_client=web)) as client,
    ):
        results = [await client.call_tool(name, {}) for name in tools]
    return {"logins": logins, "results": [[each.is_error, each.content[0].text] for each in results]}


async def approved(refusal):
    """Show the person the ticket, and wait for a line from them."""
    print(re.search(r"ticket (t-\w+)", refusal)[1], flush=True)
    await asyncio.to_thread(input)


async def refund(url, key):
    """Finish a call of three rounds, and then send each of them again."""
    import mcp
    from mcp.client import streamable_http

    rounds = []

    async def note(request):
        if b'"tools/call"' in request.content:
            rounds.append(request)

    async def confirm(context, question):
        return mcp.types.ElicitResult(action="accept", content={"ok": True})

    async with (
        http(headers={"x-api-key": key}, event_hooks={"request": [note]}) as web,
        mcp.Client(
            streamable_http.streamable_http_client(url, http_client=web), elicitation_callback=confirm
        ) as client,
    ):
        await approved((await client.call_tool("refund", {"amount": 5})).content[0].text)
        result = await client.call_tool("refund", {"amount": 5})
        again = await asyncio.gather(*map(web.send, rounds[1:]))
    return {"text": result.content[0].text, "again": [each.json()["result"].get("isError") for each in again]}


async def agent(url, key):
    """Run `openai-agents` for two turns, with a scripted model that calls pay and repeats what it reads."""
    import agents
    import agents.mcp
    import httpx2
    import openai

    def complete(request):
        messages = json.loads(request.content)["messages"]
        function = {"name": "pay", "arguments": '{"amount": 7}'}
        said = {"tool_calls": [{"id": f"call-{len(messages)}", "type": "function", "function": function}]}
        if messages[-1]["role"] == "tool":
            said = {"content": json.dumps(messages[-1]["content"])}
        choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", **said}}
        return httpx2.Response(200, json={"id": "1", "choices": [choice]})

    agents.set_tracing_disabled(True)
    client = openai.AsyncOpenAI(
        base_url=url, api_key="none", http_client=http(transport=httpx2.MockTransport(complete))
    )
    server = {"url": url, "headers": {"x-api-key": key}, "timeout": 120}
    async with agents.mcp.MCPServerStreamableHttp(server, client_session_timeout_seconds=120) as tools:
        payer = agents.Agent("payer", model=agents.OpenAIChatCompletionsModel("script", client), mcp_servers=[tools])
        first = await agents.Runner.run(payer, "Pay 7.")
        await approved(first.final_output)
        second = await agents.Runner.run(payer, [*first.to_input_list(), {"role": "user", "content": "Approved."}])
    return second.final_output


if __name__ == "__main__":
    print(json.dumps(asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))))
