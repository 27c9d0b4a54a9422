// Requests to the controller that serves the page, and the admin token that those for keys need.
import { byId, update } from "./dom.js";

function request(path, { timeout = 60000, token, credentials }) {
  // Without the password that the address of the page may have, with which fetch refuses it.
  const url = new URL(path, location.origin + location.pathname);
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  return fetch(url, { headers, credentials, cache: "no-store", signal: AbortSignal.timeout(timeout) });
}

// get returns the JSON at a path below the page. Its error has the status of a response, and the reason as message.
// The options are a timeout in milliseconds, and a token.
export async function get(path, options = {}) {
  const response = await request(path, options);
  if (response.ok) return response.json();
  const reason = (await response.text()).trim().slice(0, 300);
  throw Object.assign(new Error(reason || `status ${response.status}`), { status: response.status });
}

// The token allows every change of the cluster, so it is kept in this variable only.
let token = "";
let required = false;
// A controller without a token has refused this browser, and will do so until an operator sets one.
let forbidden = false;

const refusal = "The controller has refused this token. The read token is not enough.";

// access has the event "change" when the page gets or loses the right to see keys.
export const access = new EventTarget();

// While the page is locked it requests no keys: each refusal is a line of the audit log.
export const locked = () => (required || forbidden) && token === "";

function changed() {
  byId("unlock").hidden = !locked();
  byId("lock").hidden = token === "";
  access.dispatchEvent(new Event("change"));
}

// requireToken takes note of whether the controller has an admin token.
export function requireToken(needed) {
  if (needed === required) return;
  required = needed;
  changed();
}

function lock(why) {
  token = "";
  required = true;
  update("refused", why);
  changed();
  byId("token").focus();
}

// getPrivate is get for what has keys. It returns undefined if the token was refused, or has been forgotten meanwhile.
export async function getPrivate(path, timeout) {
  const sent = token;
  try {
    const result = await get(path, { token: sent, timeout });
    return sent === token ? result : undefined;
  } catch (error) {
    if (error.status === 403) {
      forbidden = true;
      token = "";
      update("refused", error.message);
      changed();
      return undefined;
    }
    if (error.status !== 401) throw error;
    if (sent === token) lock(sent ? refusal : "");
    return undefined;
  }
}

// isWrong tries a token without the browser's own credentials: after a 401, the browser would forget the password
// for the page, and ask for it again. Where a client certificate or the cookie of a proxy is needed, that
// tells nothing, and the first use of the token will.
async function isWrong(typed) {
  const response = await request("top?limit=1", { token: typed, credentials: "omit" }).catch(() => undefined);
  return response?.status === 401 && response.headers.get("WWW-Authenticate") === "Bearer";
}

byId("unencrypted").hidden = isSecureContext;

byId("unlock").addEventListener("submit", async (event) => {
  event.preventDefault();
  const typed = byId("token").value.trim();
  byId("token").value = "";
  update("refused");
  if (!/^[!-~]+$/.test(typed)) {
    lock("A token is one word of ASCII.");
  } else if (await isWrong(typed)) {
    lock(refusal);
  } else {
    token = typed;
    byId("overview").focus(); // the form is about to vanish
    changed();
  }
});

byId("lock").addEventListener("click", () => lock(""));
