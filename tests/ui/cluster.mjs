// A cluster of real processes on loopback, in a directory of its own.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";

const BINARY = process.env.MUSTER_BIN;
export const PATIENCE_MS = 180_000;

// Repeats `look` until it returns a value.
export async function until(what, look) {
  const deadline = Date.now() + PATIENCE_MS;
  let last = "";
  while (Date.now() < deadline) {
    try {
      const found = await look();
      if (found) return found;
    } catch (error) {
      last = error.message;
    }
    await pause(100);
  }
  throw new Error(`waited too long for ${what}. ${last}`);
}

async function freeAddress() {
  const server = net.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await promisify(server.close).call(server);
  return `127.0.0.1:${port}`;
}

export class Cluster {
  dir = fs.mkdtempSync(path.join(os.tmpdir(), "muster-ui-"));
  addresses = [];
  members = [];
  processes = [];
  env = {
    PATH: `${path.dirname(BINARY)}:${process.env.PATH}`,
    HOME: this.dir,
    MUSTER_CONFIG_DIR: this.path("config"),
  };

  path(name) {
    return path.join(this.dir, name);
  }

  // Starts a daemon. Its output is in NAME.log.
  start(name, args, env = {}) {
    const log = fs.openSync(this.path(`${name}.log`), "a");
    const options = { cwd: this.dir, env: { ...this.env, ...env }, stdio: ["ignore", log, log] };
    this.processes.push(spawn(BINARY, args, options));
    fs.closeSync(log);
    return this.processes.at(-1);
  }

  // Starts `muster dev`, and returns the link that it prints.
  async dev(...args) {
    this.addresses.push(await freeAddress());
    this.start("dev", ["dev", "--data-dir", this.path("dev"), "--listen", this.addresses[0], ...args]);
    const printed = () => fs.readFileSync(this.path("dev.log"), "utf8").match(/^dashboard: (\S+)\n/m);
    return (await until("the link of muster dev", printed))[1];
  }

  join() {
    return ["--join", this.addresses.join(), "--join-token-file", this.path("c1/join-token")];
  }

  startMember(position, more) {
    const name = `c${position + 1}`;
    const own = ["--data-dir", this.path(name), "--listen", this.addresses[position]];
    const store = ["--store-url", `file://${this.path("store")}`];
    this.members[position] = this.start(name, ["coordinator", ...own, ...store, ...more]);
  }

  async addMember(...more) {
    const entry = this.addresses.length === 0 ? ["--bootstrap"] : this.join();
    this.addresses.push(await freeAddress());
    this.startMember(this.addresses.length - 1, [...entry, ...more]);
    await until("the member to vote", async () => {
      const status = await this.json("cluster", "status");
      return status.leader && status.voters === this.addresses.length;
    });
  }

  // Returns the process and the data directory of a worker, which has not joined yet.
  startWorker(name, args, env) {
    const dir = this.path(`w${this.processes.length}`);
    const own = ["--name", name, "--data-dir", dir, "--isolation", "none"];
    const size = ["--cpus", "64", "--memory", "512GiB", "--notice-sources", ""];
    return { dir, process: this.start(name, ["worker", ...own, ...size, ...this.join(), ...args], env) };
  }

  async addWorker(name, args, env) {
    this.startWorker(name, args, env);
    await until(`worker ${name}`, async () => (await this.json("worker", "show", name)).state === "ready");
  }

  // The output of a command. `args` can end with an object of variables.
  async muster(...args) {
    const env = { ...this.env, ...(typeof args.at(-1) === "object" ? args.pop() : {}) };
    const options = { cwd: this.dir, env, maxBuffer: 1 << 28, timeout: 4 * PATIENCE_MS };
    return (await promisify(execFile)(BINARY, args.map(String), options)).stdout.trim();
  }

  // Writes stdout and stderr of a command to a file, in the order of a terminal. Returns the exit code.
  async record(file, ...args) {
    const output = fs.openSync(file, "w");
    const options = { cwd: this.dir, env: this.env, stdio: ["ignore", output, output], timeout: PATIENCE_MS };
    const command = spawn(BINARY, args.map(String), options);
    fs.closeSync(output);
    return (await once(command, "exit"))[0];
  }

  async json(...args) {
    return JSON.parse(await this.muster(...args, "--output", "json"));
  }

  file(job) {
    const file = this.path(`job-${fs.readdirSync(this.dir).length}.json`);
    fs.writeFileSync(file, JSON.stringify(job));
    return file;
  }

  // Returns the ID of the job.
  async submit(job, ...args) {
    return Number(await this.muster("submit", this.file(job), ...args));
  }

  async untilState(job, state) {
    await until(`job ${job} to be ${state}`, async () => (await this.json("show", job)).state === state);
  }

  // A link that signs a browser in at this member.
  async link(position = 0, env = {}) {
    const link = new URL(await this.muster("dashboard", "--no-browser", env));
    link.host = this.addresses[position];
    return link.href;
  }

  url(page, position = 0) {
    return `http://${this.addresses[position]}${page}`;
  }

  // Ends the daemons, and the shims and tasks, which have the directory in their environment.
  async stop() {
    const running = this.processes.filter((one) => one.exitCode === null && one.signalCode === null);
    await Promise.all(running.map((one) => one.kill("SIGKILL") && once(one, "exit")));
    for (const pid of fs.readdirSync("/proc").filter((name) => /^\d+$/.test(name))) {
      try {
        if (fs.readFileSync(`/proc/${pid}/environ`).includes(this.dir)) process.kill(Number(pid), "SIGKILL");
      } catch {
        // The process has ended, or belongs to another user.
      }
    }
    fs.rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}
