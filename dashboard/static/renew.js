// Keeps a page up to date in its place: the scroll position, what has the focus, what is selected
// and what somebody fills in stay as they are. If no answer comes, the page says so, and shows
// no longer how the cluster is.
//
// Each look begins on time, and waits for no earlier one. Behind a proxy, the next may reach a process that is not stalled.
const pace = 4000; // between the starts of two looks, in ms
const maxAge = 10000; // of what a page shows without calling it stale; it outlasts one look that fails
const late = document.getElementById("late");
// An answer may have been under way for long, so its age counts from its request.
let shownAt = Date.now() - performance.now() + (performance.getEntriesByType("navigation")[0]?.requestStart ?? 0);
let looks = 0; // that have begun
let shownLook = 0;
let refusal = ""; // why the last look has failed, if the server has said so

// kept is what is not changed by a renewal: a form whose button somebody may be about to press
// must do what it said when it was opened.
const kept = (e) => e.nodeType === 1 && (e.matches("[data-keep]") || (e.matches(".actions") && e.querySelector("details[open]")));

// renew makes a node like another one, and touches only what differs.
function renew(node, next) {
  if (node.nodeType !== 1) {
    if (node.data !== next.data) node.data = next.data;
    return;
  }
  if (kept(node)) return;
  if (node.id === "health-details") next.open = node.open; // the text changes, but stays open for its reader
  for (const { name } of [...node.attributes]) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  let at = node.firstChild;
  for (const child of [...next.childNodes]) {
    let same = at;
    if (child.id) while (same && same.id !== child.id) same = same.nextSibling; // more or less may stand before it now
    if (!same || same.nodeName !== child.nodeName || same.id !== child.id) {
      node.insertBefore(child, at);
      continue;
    }
    at = remove(at, same);
    renew(same, child);
    at = same.nextSibling;
  }
  remove(at, null);
}

// remove removes the nodes from one to before another, which it returns.
function remove(from, to) {
  while (from !== to) {
    const next = from.nextSibling;
    if (!kept(from)) from.remove();
    from = next;
  }
  return to;
}

// tell says whether the page is out of date.
function tell() {
  const stale = Math.abs(Date.now() - shownAt) > maxAge; // the clock may have been set back
  document.body.classList.toggle("stale", stale);
  late.hidden = !stale;
  if (!stale) return;
  const time = document.querySelector(".asof time").textContent;
  const server = document.querySelector("footer bdi").textContent;
  const text = `This page is stale. Last updated at ${time} UTC by ${server}. ${refusal || "The dashboard is not responding."} ` +
    `Next step: check that ${server} is running, or open the dashboard of another process. This page keeps trying.`;
  if (late.textContent !== text) late.textContent = text;
}

// load returns the present page, or else why the server has refused it.
async function load() {
  try {
    // A browser may let a request that it could cache wait for an earlier one.
    const answer = await fetch(location.href, { headers: { Accept: "text/html" }, cache: "no-store", signal: AbortSignal.timeout(maxAge) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (page.querySelector("#main > .asof") && answer.status < 500) return { page };
    return { why: page.querySelector("#main [role=alert] span")?.textContent ?? `The server has answered with status ${answer.status}.` };
  } catch {
    return { why: "" }; // no answer has come
  }
}

async function look() {
  const number = ++looks;
  const begun = Date.now();
  const { page, why = "" } = await load();
  if (number < shownLook) return; // a later look has overtaken it
  refusal = why;
  // What the pointer is on does not move away from under it, if the page can wait for the next look.
  const canWait = Date.now() - shownAt + pace < maxAge - 1000;
  if (page && !(canWait && document.querySelector("#main a:hover"))) {
    for (const part of ["main", "footer"]) renew(document.querySelector(part), page.querySelector(part));
    shownAt = begun;
    shownLook = number;
  }
  tell();
}

tell();
setInterval(look, pace);
setInterval(tell, 500); // after a night in a closed laptop too
document.addEventListener("visibilitychange", () => { // a browser slows the timers of a hidden page
  tell();
  if (!document.hidden) look();
});
setTimeout(() => { // what was done is no news any more
  const url = new URL(location.href);
  if (url.searchParams.has("done")) {
    url.searchParams.delete("done");
    history.replaceState(null, "", url);
  }
}, 30000);
