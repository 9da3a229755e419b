// The list of live changes. All that comes from the cluster is set as text, never as HTML.
"use strict";

const most = 200; // entries that are kept
const maxSilence = 10000; // in ms; the server sends something about every 3 s
const reconnectDelay = 2000;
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

// These are invisible parts of ordinary text, as in api.Printable: joiners, the ideographic space, and the tags of a flag.
const visible = String.raw`[^\p{C}\p{Z}]`;
const nonASCII = String.raw`[^\p{C}\p{Z}\p{ASCII}]`;
const ordinary = String.raw`(?<=${nonASCII})[\u200c\u200d](?=${visible})|(?<=${visible})[\u200c\u200d](?=${nonASCII})|` +
  String.raw`(?<=${visible})\u3000(?=${visible})|\u{1f3f4}[\u{e0061}-\u{e007a}]{5}\u{e007f}`;
const invisible = new RegExp(String.raw`(${ordinary})|(?! )[\p{C}\p{Z}]`, "gu");

// What cannot be seen is shown as its number, and spaces that one would not notice as ␣.
function show(s) {
  return s.replace(invisible, (c, kept) => kept ?? "\\u{" + c.codePointAt(0).toString(16) + "}")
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
  if (c.kind === "gap") parts.push("the connection was lost: events are missing here");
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

function receive(c) {
  if (pause.getAttribute("aria-pressed") === "true") {
    waiting.push(c);
    waiting = waiting.slice(-most);
  } else {
    add([c]);
  }
}

// connect keeps a stream open. A browser would give up after an error status, and never notice a stalled server.
function connect() {
  const source = new EventSource("events" + location.search);
  let wasLive = false;
  let watchdog = setTimeout(reconnect, maxSilence);
  function heard() {
    clearTimeout(watchdog);
    watchdog = setTimeout(reconnect, maxSilence);
  }
  function reconnect() {
    clearTimeout(watchdog);
    source.close();
    tell("reconnecting", "warn");
    if (wasLive) receive({ kind: "gap", at: new Date().toISOString() });
    setTimeout(connect, reconnectDelay);
  }
  source.onopen = () => tell("connected", "");
  source.onerror = reconnect;
  source.addEventListener("quiet", heard);
  source.onmessage = (m) => {
    heard();
    const c = JSON.parse(m.data);
    if (c.kind !== "synced") return receive(c);
    wasLive = true;
    tell("live", "good");
  };
}

connect();
