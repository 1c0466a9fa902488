// Requests that the process sends when it exits. A listener of the event "exit" cannot wait for the
// event loop, so it blocks while a worker thread sends them.

import { Worker } from 'node:worker_threads';
import type { PlainRequest } from './http.js';

/** Includes the start of the thread. */
const limitMs = 3000;

/** The code is text, because a bundler would not include a separate file. */
const sender = `Promise.all([import('node:worker_threads'), import('node:http'), import('node:https'), import('node:tls')])
  .then(async ([{ workerData }, http, https, tls]) => {
    const send = ({ serverName, ...options }) => new Promise((resolve) => {
      const checkServerIdentity = (_, certificate) => tls.checkServerIdentity(serverName, certificate);
      const request = serverName ? https.request({ ...options, checkServerIdentity }) : http.request(options);
      request.on('response', resolve).on('error', resolve).end();
    });
    await Promise.allSettled(workerData.requests.map(send));
    Atomics.store(workerData.done, 0, 1);
    Atomics.notify(workerData.done, 0);
  });`;

const pending = new Set<() => PlainRequest[]>();

/** Sends the result of `describe` at the exit, unless the returned function was called before. */
export function sendAtExit(describe: () => PlainRequest[]): () => void {
  if (pending.size === 0) process.on('exit', sendPending);
  pending.add(describe);
  return () => {
    pending.delete(describe);
    if (pending.size === 0) process.off('exit', sendPending);
  };
}

function sendPending(): void {
  const done = new Int32Array(new SharedArrayBuffer(4));
  try {
    const requests = [...pending].flatMap((describe) => describe());
    new Worker(sender, { eval: true, execArgv: [], env: {}, workerData: { requests, done } }).unref();
    Atomics.wait(done, 0, 0, limitMs);
  } catch {
    // An exception would change the exit code of the program.
  }
}
