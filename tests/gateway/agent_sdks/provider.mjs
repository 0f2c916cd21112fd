// An OpenID provider at which the user ada, of the group research, agrees to everything. Arguments: port, certificate, key.
import fs from "node:fs";
import https from "node:https";
import Provider from "oidc-provider";

const [port, cert, key] = process.argv.slice(2);
const scopes = ["tools:read", "tools:write"];
const provider = new Provider(`https://127.0.0.1:${port}`, {
  scopes: ["openid", "offline_access", ...scopes],
  findAccount: (_, accountId) => ({ accountId, claims: () => ({ sub: accountId }) }),
  extraTokenClaims: () => ({ groups: ["research"] }),
  issueRefreshToken: () => false,
  // A client registers with its first scopes, and may request more later.
  extraClientMetadata: { properties: ["any_scope"], validator: (_, __, ___, metadata) => void delete metadata.scope },
  features: {
    devInteractions: { enabled: false },
    registration: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: (_, audience) => ({ audience, scope: scopes.join(" "), accessTokenFormat: "jwt" }),
    },
  },
});

async function agree(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: "ada", clientId: params.client_id });
  grant.addOIDCScope(params.scope ?? "");
  grant.addResourceScope(params.resource, params.scope ?? "");
  const result = { login: { accountId: "ada" }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}

const serve = provider.callback();
https
  .createServer({ cert: fs.readFileSync(cert), key: fs.readFileSync(key) }, (request, response) =>
    (request.url.startsWith("/interaction/") ? agree : serve)(request, response),
  )
  .listen(port, "127.0.0.1");
