// Calls to the server. Messages have the JSON form of etcd's gateway: bytes in Base64, large numbers
// as strings, and no fields with default values.

// A reverse proxy may serve several clusters at one origin, which must not get each other's tokens.
const TOKEN = `sternpost-token ${location.pathname}`;

/** A member that hangs never fails a call. */
export const ANSWER_TIMEOUT_MS = 20_000;

/** @type {() => Promise<void>} */
let askToSignIn;
/** @type {Promise<void> | undefined} */
let signingIn;

/** Sets how to replace an expired token. @param {() => Promise<void>} ask */
export const onExpiry = (ask) => (askToSignIn = ask);
export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const signOut = () => sessionStorage.removeItem(TOKEN);
/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));
/** @param {unknown} error */
export const needsSignIn = (error) => /user name is empty|invalid auth token|revision of auth store is old/.test(messageOf(error));
/** @param {unknown} error */
export const isDenied = (error) => messageOf(error).includes("permission denied");

/** @typedef {(method: string, request: object, signal?: AbortSignal) => Promise<Response>} Post */

/** A caller with a signal decides itself how long to wait. @type {Post} */
async function postOnce(method, request, signal) {
  const token = method !== "Authenticate" && sessionStorage.getItem(TOKEN);
  const headers = { "sternpost-console": "1", ...(token && { authorization: token }) };
  const response = await fetch(`api/${method}`, { method: "POST", headers, body: JSON.stringify(request), signal: signal ?? AbortSignal.timeout(ANSWER_TIMEOUT_MS) }).catch((error) => {
    if (signal?.aborted) throw error;
    throw new Error("The member doesn't answer. If you have sent a change, it may still take effect.", { cause: error });
  });
  if (response.ok) return response;
  if (response.status === 413) throw new RangeError("The request is too large for the reverse proxy: raise its limit for request bodies.");
  const failure = await response.json().catch(() => ({}));
  const message = (failure.error?.message ?? failure.message) || `HTTP status ${response.status}`;
  if (/request is too large|larger than max/.test(message)) throw new RangeError("The value is too large for the server: shorten it, or raise --max-request-bytes.");
  throw new Error(message);
}

/** A request with an expired token has no effect, so it is repeated after the sign-in. @type {Post} */
async function post(method, request, signal) {
  try {
    return await postOnce(method, request, signal);
  } catch (error) {
    if (!needsSignIn(error)) throw error;
    await (signingIn ??= askToSignIn().finally(() => (signingIn = undefined)));
    return postOnce(method, request, signal);
  }
}

/** @type {<M extends string>(method: M, request?: object, signal?: AbortSignal) => Promise<Responses[M]>} */
export const call = async (method, request = {}, signal) => (await post(method, request, signal)).json();

/** The caller's identity. Fails if the user must sign in. @type {(signal: AbortSignal) => Promise<Session>} */
export const currentSession = async (signal) => (await postOnce("Session", {}, signal)).json();

/** @param {string} name @param {string} password */
export async function signIn(name, password) {
  const { token } = await (await postOnce("Authenticate", { name, password })).json();
  sessionStorage.setItem(TOKEN, token);
}

/**
 * Yields the responses of a streaming method.
 * @template {string} M
 * @param {M} method @param {object} request @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<Responses[M]>}
 */
export async function* stream(method, request, signal) {
  const { body } = await post(method, request, signal);
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = part.value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const { result, error } = JSON.parse(line);
      if (error) throw new Error(error.message);
      yield result;
    }
  }
}

/**
 * Yields the responses of a watch until `signal` aborts. If the history is compacted, the last one says so.
 * @param {object} request @param {AbortSignal} signal
 */
export async function* watch(request, signal) {
  // A watch reports an expired token only inside its stream.
  await call("Session", {}, signal);
  for await (const result of stream("Watch", { create_request: request }, signal)) {
    if (result.canceled && !result.compact_revision) throw new Error(result.cancel_reason);
    yield result;
    if (result.canceled) return;
  }
  throw new Error("The server has ended the watch.");
}

/** A comparison that holds while a key has this revision, or is absent. @param {Base64} key */
export const unchanged = (key, mod_revision = "0") => ({ key, target: "MOD", result: "EQUAL", mod_revision });
