// Logs in with the TypeScript SDK and calls tools. Arguments: the server's URL, and the tools.
import { UnauthorizedError } from "@modelcontextprotocol/sdk/client/auth.js";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";

const [url, ...tools] = process.argv.slice(2);
const redirectUrl = "http://127.0.0.1/callback"; // never requested
const saved = {};
const logins = [];

async function browse(address) {
  logins.push(address.searchParams.get("scope"));
  const cookies = [];
  while (!address.href.startsWith(redirectUrl)) {
    const response = await fetch(address, { redirect: "manual", headers: { cookie: cookies.join("; ") } });
    if (!response.headers.has("location")) throw new Error(await response.text());
    cookies.unshift(...response.headers.getSetCookie().map((cookie) => cookie.split(";")[0]));
    address = new URL(response.headers.get("location"), address);
  }
  saved.code = address.searchParams.get("code");
  if (!saved.code) throw new Error(address.search);
}

const authProvider = {
  redirectUrl,
  clientMetadata: { redirect_uris: [redirectUrl], token_endpoint_auth_method: "none" },
  clientInformation: () => saved.client,
  saveClientInformation: (client) => void (saved.client = client),
  tokens: () => saved.tokens,
  saveTokens: (tokens) => void (saved.tokens = tokens),
  codeVerifier: () => saved.verifier,
  saveCodeVerifier: (verifier) => void (saved.verifier = verifier),
  redirectToAuthorization: browse,
};

async function call(name, mayLogIn = true) {
  const client = new Client({ name: "test", version: "1" });
  const transport = new StreamableHTTPClientTransport(new URL(url), { authProvider });
  try {
    await client.connect(transport);
    const result = await client.callTool({ name, arguments: {} });
    return [Boolean(result.isError), result.content[0].text];
  } catch (error) {
    if (!(mayLogIn && error instanceof UnauthorizedError)) throw error;
    await transport.finishAuth(saved.code);
    return await call(name, false);
  } finally {
    await client.close();
  }
}

const results = [];
for (const name of tools) results.push(await call(name));
console.log(JSON.stringify({ logins, results }));
