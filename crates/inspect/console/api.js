// Calls to the server. Messages have the JSON form of etcd's gateway: bytes in Base64, large numbers
// as strings, and no fields with default values.

const TOKEN = "sternpost-token";

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const signOut = () => sessionStorage.removeItem(TOKEN);
export const needsSignIn = (error) => /user name is empty|invalid auth token|revision of auth store is old/.test(error.message);

async function post(method, request, signal) {
  const headers = { "sternpost-console": "1" };
  if (hasToken()) headers.authorization = sessionStorage.getItem(TOKEN);
  const response = await fetch(`api/${method}`, { method: "POST", headers, body: JSON.stringify(request), signal });
  if (response.ok) return response;
  const failure = await response.json().catch(() => ({}));
  throw new Error((failure.error?.message ?? failure.message) || `HTTP status ${response.status}`);
}

export const call = async (method, request = {}, signal = undefined) => (await post(method, request, signal)).json();

export async function signIn(name, password) {
  sessionStorage.setItem(TOKEN, (await call("Authenticate", { name, password })).token);
}

/** Yields the events of each watch response until `signal` aborts. The first list is empty. */
export async function* watch(request, signal) {
  const response = await post("Watch", { create_request: request }, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      const { result, error } = JSON.parse(line);
      if (error || result.canceled) throw new Error(error?.message ?? result.cancel_reason ?? "A compaction has cancelled the watch.");
      yield result.events ?? [];
    }
  }
  throw new Error("The server has ended the watch.");
}
