// The list of live changes. All that comes from the cluster is set as text, never as HTML.
"use strict";

const most = 200; // entries that are kept
const feed = document.getElementById("feed");
const status = document.getElementById("status");
const pause = document.getElementById("pause");
let waiting = []; // what came while paused

function element(tag, className, text) {
  const e = document.createElement(tag);
  if (className) e.className = className;
  if (text !== undefined) e.textContent = text;
  return e;
}

// What cannot be seen is shown as its number, and spaces that one would not notice as ␣.
function show(s) {
  return s.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (c) => "\\u{" + c.codePointAt(0).toString(16) + "}")
    .replace(/^ +| +$| {2,}/g, (spaces) => "␣".repeat(spaces.length));
}

function link(href, text, className) {
  const a = element("a", className);
  a.href = href;
  a.append(element("bdi", "", show(text)));
  return a;
}

function details(c) {
  const parts = [];
  if (c.slots) parts.push("permit slots " + c.slots.join(", "));
  if (c.limit) parts.push(c.limit + " permits");
  if (c.value) parts.push("“" + show(c.value) + "”");
  if (c.cause) parts.push(show(c.cause.replace(/^quorumlock: /, "")));
  if (c.kind === "skipped") parts.push(c.count + " events skipped: too many to display");
  if (c.kind === "missed") parts.push("some events were missed");
  return parts.join(" · ");
}

// A token is set in groups of three by a margin, as on all pages: copied, it is a number as in a log.
function token(c) {
  if (!c.token) return [];
  const groups = c.token.replace(/\B(?=(\d{3})+$)/g, " ").split(" ");
  return ["token ", ...groups.map((three, i) => element("span", i ? "k" : "", three)), " "];
}

function entry(c) {
  const li = element("li", c.kind === "lost" ? "lost" : "");
  const time = element("time", "", new Date(c.at).toISOString().slice(11, 19)); // UTC, as on all pages
  time.dateTime = c.at;
  const kind = element("span");
  kind.append(element("span", "badge k-" + c.kind, c.kind));
  li.append(time, kind);
  li.append(c.name ? link("lock?name=" + encodeURIComponent(c.name), c.name, "name") : element("span"));
  li.append(c.session ? link("session?id=" + encodeURIComponent(c.session), c.owner || "session " + c.session) : element("span"));
  const more = element("span", "tok");
  more.append(...token(c), details(c));
  li.append(more);
  return li;
}

function add(changes) {
  const rows = document.createDocumentFragment();
  for (const c of changes.slice(-most).reverse()) rows.append(entry(c));
  feed.prepend(rows);
  while (feed.childElementCount > most) feed.lastElementChild.remove();
}

function tell(text, look) {
  status.textContent = text;
  status.className = "badge " + look;
}

document.getElementById("livebar").hidden = false;
document.getElementById("clear").addEventListener("click", () => feed.replaceChildren());
pause.addEventListener("click", () => {
  const paused = pause.getAttribute("aria-pressed") !== "true";
  pause.setAttribute("aria-pressed", String(paused));
  pause.textContent = paused ? "Resume" : "Pause";
  if (!paused) add(waiting.splice(0));
});

const source = new EventSource("events" + location.search);
source.onopen = () => tell("connected", "");
source.onerror = () => tell(source.readyState === EventSource.CLOSED ? "refused" : "reconnecting", "warn");
source.onmessage = (m) => {
  const c = JSON.parse(m.data);
  if (c.kind === "synced") return tell("live", "good");
  if (pause.getAttribute("aria-pressed") === "true") {
    waiting.push(c);
    waiting = waiting.slice(-most);
  } else {
    add([c]);
  }
};
