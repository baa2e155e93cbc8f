// Chromium for the tests. It resolves no name, so it reaches only the clusters on loopback.

import assert from "node:assert/strict";
import fs from "node:fs";
import { createRequire } from "node:module";
import { PATIENCE_MS } from "./cluster.mjs";

const require = createRequire(`${process.env.MUSTER_UI_MODULES}/`);
const AXE = fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");

export function launch() {
  return require("playwright-core").chromium.launch({
    executablePath: process.env.MUSTER_CHROMIUM,
    args: ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--disable-lcd-text"],
  });
}

// A tab with cookies of its own. `faults` collects errors of scripts, violations of the
// Content-Security-Policy, dialogs, and requests to other hosts.
export async function open(browser, url, options = {}) {
  const context = await browser.newContext({ locale: "en-US", timezoneId: "UTC", ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  page.faults = [];
  page.on("pageerror", (error) => page.faults.push(error.message));
  page.on("dialog", (dialog) => page.faults.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("console", (line) => line.text().includes("Content Security Policy") && page.faults.push(line.text()));
  page.on("request", (sent) => new URL(sent.url()).hostname === "127.0.0.1" || page.faults.push(sent.url()));
  await page.goto(url);
  return page;
}

// Opens a page that must exist, and returns its text.
export async function visit(page, url) {
  const response = await page.goto(url);
  const text = await page.locator("main").innerText();
  assert.equal(response.status(), 200, `${url}: ${text}`);
  return text;
}

// The findings of axe, with all of its rules or only with these.
export async function violations(page, rules) {
  await page.evaluate(AXE);
  const options = { resultTypes: ["violations"], ...(rules && { runOnly: rules }) };
  const found = await page.evaluate(async (options) => (await window.axe.run(options)).violations, options);
  return found.flatMap((rule) => rule.nodes.map((node) => `${rule.id}: ${node.html} ${node.failureSummary}`));
}
