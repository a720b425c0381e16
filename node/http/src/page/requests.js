// Sends the page's requests to this node, with the user's token. All requests are GET or HEAD, so the page changes nothing.

import { ofText, percentEncoded, textOf } from "./encoding.js";

// Deadline of a request without a signal, in milliseconds.
const timeout = 6_000;
// Deadline of a request that its caller can abort, in milliseconds. A node ends a listing after a minute.
const timeoutLong = 70_000;
// The last part of a problem's type, for answers that have only a status, such as those to HEAD.
const kindsByStatus = { 401: "unauthorized", 403: "forbidden", 404: "absent", 429: "throttled" };
// Maximum number of repetitions of a request that exceeds the rate of its table.
export const repetitionsMax = 120;

// Whether a text can be a token. A browser refuses to send a header with some other characters.
export const isToken = (text) => /^[!-~]+$/.test(text ?? "");

let token = [sessionStorage.getItem("quoit-token")].find(isToken) ?? null;
let askForToken = () => {};

// An error answer of the node. `kind` is the last part of the problem's type, such as "forbidden".
export class Problem extends Error {
  constructor({ type, detail, status }) {
    super(detail ?? `the node answers ${status}`);
    this.kind = type?.split(":").at(-1) ?? kindsByStatus[status];
  }
}

// Why a request has failed, for the user.
export const reason = (error) => (error instanceof TypeError || error.name === "TimeoutError" ? "the node does not answer" : error.message);

export const hasToken = () => token !== null;

// Sends this token from now on, or none with null.
export function useToken(text) {
  token = text;
  if (token === null) sessionStorage.removeItem("quoit-token");
  else sessionStorage.setItem("quoit-token", token);
}

// Sets the function that is called with a reason whenever the node requires a token, or another token.
export function onUnauthorized(handler) {
  askForToken = handler;
}

// A name (text) or a key (bytes) as one segment of a path.
export function segment(part) {
  const encoded = percentEncoded(typeof part === "string" ? ofText(part) : part);
  // Browsers resolve . and .. in paths, even if they are percent-encoded.
  if (encoded === "." || encoded === "..") throw new Error("A browser cannot request the names . and .., so use the command `quoit`.");
  return encoded;
}

// A query string with the parameters that are defined. Each is a number or bytes.
export function query(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined);
  return given.map(([name, value], at) => `${at ? "&" : "?"}${name}=${typeof value === "number" ? value : percentEncoded(value)}`).join("");
}

// Waits until a table with a limited rate may have room again. The pauses differ, so that waiting requests do not meet again.
export async function pause(signal) {
  await new Promise((resolve) => setTimeout(resolve, 500 + 1_000 * Math.random()));
  signal.throwIfAborted();
}

// Returns an answer whose body is not read yet. Throws a `Problem` if the node refuses the request. A request that its caller can
// abort waits for the rate of its table.
export async function request(address, options = {}) {
  for (let repetitions = 0; ; repetitions += 1) {
    try {
      return await requestOnce(address, options);
    } catch (error) {
      if (error.kind !== "throttled" || !options.signal || repetitions === repetitionsMax) throw error;
    }
    await pause(options.signal);
  }
}

async function requestOnce(address, { signal, headers = {}, isHead = false }) {
  const sent = token;
  const answer = await fetch(address, {
    method: isHead ? "HEAD" : "GET",
    headers: { ...headers, ...(sent ? { Authorization: `Bearer ${sent}` } : {}) },
    cache: "no-store",
    signal: signal ? AbortSignal.any([signal, AbortSignal.timeout(timeoutLong)]) : AbortSignal.timeout(timeout),
  });
  // A key with siblings has the status 300.
  if (answer.ok || answer.status === 300) return answer;
  const problem = new Problem({ ...(await answer.json().catch(() => ({}))), status: answer.status });
  // The user may have entered another token meanwhile.
  if (answer.status === 401 && sent === token) {
    useToken(null);
    askForToken(sent ? "This node does not accept the token. It may have expired, or have been deleted." : problem.message);
  }
  throw problem;
}

// Requests a JSON document.
export const ask = async (address, signal) => (await request(address, { signal })).json();

// Reads the body of an answer as JSON. Returns null, and stops the transfer, if the body is longer than `bytesMax`.
export async function documentUpTo(answer, bytesMax) {
  const parts = [];
  let size = 0;
  for await (const part of partsOf(answer.body)) {
    size += part.length;
    if (size > bytesMax) return null;
    parts.push(part);
  }
  return JSON.parse(textOf(await new Blob(parts).arrayBuffer()));
}

// Yields each document of an answer in JSON Lines, with the length of its line. The transfer stops if the caller does.
export async function* lines(answer) {
  let begun = "";
  for await (const part of partsOf(answer.body.pipeThrough(new TextDecoderStream()))) {
    const texts = part.split("\n");
    texts[0] = begun + texts[0];
    begun = texts.pop();
    for (const text of texts) yield { line: JSON.parse(text), length: text.length };
  }
}

// Not all browsers can iterate over a stream.
async function* partsOf(stream) {
  const reader = stream.getReader();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) yield part.value;
  } finally {
    reader.cancel().catch(() => {});
  }
}
