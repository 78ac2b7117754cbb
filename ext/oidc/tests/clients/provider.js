// The OpenID Connect provider of the package oidc-provider, with a new key at each start. It gives
// the client `orders` access tokens for the audience `synod`.
// Usage: node provider.js PORT SECONDS rsa|ec, where SECONDS is the lifetime of a token
import { generateKeyPairSync } from "node:crypto";
import Provider from "oidc-provider";

const [port, seconds, type] = process.argv.slice(2);
const alg = type === "rsa" ? "RS256" : "ES256";
const { privateKey } = generateKeyPairSync(type, { modulusLength: 2048, namedCurve: "P-256" });

new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  clients: [{ client_id: "orders", client_secret: "secret", grant_types: ["client_credentials"], response_types: [],
              id_token_signed_response_alg: alg }],
  ttl: { ClientCredentials: Number(seconds) },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: () => "urn:synod",
      getResourceServerInfo: () => ({ scope: "", audience: "synod", accessTokenFormat: "jwt", jwt: { sign: { alg } } }),
    },
  },
}).listen(Number(port), "127.0.0.1");
