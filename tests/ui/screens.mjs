// Checks what a page shows without scrolling, on a desk and on a phone, and saves the screenshots.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { violations, visit } from "./browser.mjs";

const SCREENS = [{ width: 1280, height: 720 }, { width: 390, height: 844 }];
const FOLDER = process.env.MUSTER_SCREENSHOTS ?? "target/screenshots";

export function outputFile(name) {
  fs.mkdirSync(FOLDER, { recursive: true });
  return path.join(FOLDER, name);
}

// Runs in the browser. The text of an element that a user sees without scrolling the page or a box in it.
// Each word counts by itself, because a paragraph can begin on the screen and end below it.
function visibleText(selector) {
  const texts = document.createTreeWalker(document.querySelector(selector), NodeFilter.SHOW_TEXT);
  const range = new Range();
  const seen = [];
  while (texts.nextNode()) {
    const text = texts.currentNode;
    for (const word of text.data.matchAll(/\S+/g)) {
      range.setStart(text, word.index);
      range.setEnd(text, word.index + word[0].length);
      const box = [...range.getClientRects()].at(-1);
      if (!box || box.right > innerWidth) continue;
      const top = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
      if (top?.contains(text)) seen.push(word[0]);
    }
  }
  return seen.join(" ");
}

// Saves the screenshots of a page, and then checks that each screen has the answers in the element `within`.
// Returns the text of the whole page.
export async function checkFirstScreens(page, name, url, answers, within = "body") {
  const faults = [];
  for (const screen of SCREENS) {
    await page.setViewportSize(screen);
    await visit(page, url);
    // To hide the caret, a screenshot would add a style to each field.
    await page.screenshot({ path: outputFile(`${name}-${screen.width}.png`), caret: "initial" });
    await page.screenshot({ path: outputFile(`${name}-${screen.width}-whole.png`), caret: "initial", fullPage: true });
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    if (width !== screen.width) faults.push(`at ${screen.width} pixels, the page is ${width} wide`);
    const seen = await page.evaluate(visibleText, within);
    const missing = answers.filter((answer) => !answer.test(seen));
    if (missing.length > 0) faults.push(`at ${screen.width} pixels, the screen lacks ${missing.join(" and ")}: ${seen}`);
  }
  assert.ok(faults.length === 0, faults.join("\n"));
  assert.equal(await page.locator("#added, [style]").count(), 0);
  assert.deepEqual(await violations(page), []);
  return page.locator("main").innerText();
}
