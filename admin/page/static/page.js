"use strict";

const every = 3000; // milliseconds between two refreshes
const state = document.getElementById("state");

// A refresh would take away what the reader is about to copy.
const isReading = () => document.querySelector(":popover-open") || !getSelection().isCollapsed;

// show replaces the figures, and keeps the focus and how far the tables are scrolled.
function show(fresh) {
  const old = document.querySelector("main"), main = fresh.querySelector("main");
  const focus = document.activeElement.getAttribute("popovertarget"), inForm = old.querySelector("form :focus");
  const scrolled = [...old.querySelectorAll(".scroll")].map((e) => [e.parentElement.id, e.scrollLeft]);
  old.replaceWith(main);
  for (const [id, left] of scrolled) main.querySelector(`#${id} .scroll`)?.scrollTo(left, 0);
  if (focus) main.querySelector(`[popovertarget="${focus}"]`)?.focus({ preventScroll: true });
  if (inForm) main.querySelector("form button")?.focus({ preventScroll: true });
}

function tell(text, stale) {
  state.textContent = text;
  document.body.classList.toggle("stale", stale);
}

async function refresh() {
  try {
    if (isReading()) {
      tell("paused while you read", false);
    } else if (!document.hidden) {
      const answer = await fetch(location.origin + location.pathname + location.search, { signal: AbortSignal.timeout(20000) });
      if (answer.status === 401) return tell("logged out: load the page again", true); // more tries would count as guesses
      if (!answer.ok) throw new Error(answer.statusText);
      const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
      const time = fresh.getElementById("state").textContent;
      if (!isReading()) show(fresh);
      tell("live · " + time, false);
    }
  } catch {
    tell("the proxy does not answer: these figures are old", true);
  }
  setTimeout(refresh, every);
}
setTimeout(refresh, every);

// The click that closes the commands must not open those of the row below it.
let closing = false;
document.addEventListener("pointerdown", () => { closing = document.querySelector(":popover-open") !== null; });

document.addEventListener("click", async ({ target }) => {
  if (target.matches(".copy")) {
    const code = target.previousElementSibling;
    getSelection().selectAllChildren(code);
    try {
      await navigator.clipboard.writeText(code.textContent); // browsers allow it only over TLS and on localhost
      getSelection().removeAllRanges();
      target.textContent = "Copied";
    } catch {
      target.textContent = "Press Ctrl-C";
    }
  } else if (!closing && !target.closest("button") && getSelection().isCollapsed) {
    target.closest("tbody tr")?.querySelector("button").click();
  }
});
