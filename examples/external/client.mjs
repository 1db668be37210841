// A tank whose pump must hold the level at 5, as a client of `slipstream serve`:  node client.mjs 5555
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { homedir } from "node:os";
import { createInterface } from "node:readline";

const state = process.env.XDG_STATE_HOME || `${homedir()}/.local/state`;
const token = process.env.SLIPSTREAM_TOKEN || readFileSync(`${state}/slipstream/token`, "utf8").trim();
const socket = connect({ host: "127.0.0.1", port: Number(process.argv[2] ?? 5555), noDelay: true });
const lines = createInterface({ input: socket })[Symbol.asyncIterator]();

async function ask(message) {
  socket.write(JSON.stringify(message) + "\n");
  const answer = JSON.parse((await lines.next()).value ?? '{"error": "the server has left"}');
  if (answer.error) throw new Error(answer.error);
  return answer;
}

await ask({ protocol: 1, token, observations: { low: [0], high: [10] }, actions: { n: 2 } });
let answer, level;
do {
  level = 10 * Math.random();
  answer = await ask({ obs: [level] });
  for (let t = 1; "action" in answer; t++) {
    level = 0.9 * level + answer.action;
    answer = await ask({ obs: [level], reward: -((level - 5) ** 2), truncated: t === 30 });
  }
} while (answer.training);
console.log(`last level: ${level.toFixed(1)}`);
socket.end();
