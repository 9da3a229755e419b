// Keeps a page up to date in its place: the scroll position, what has the focus, what is selected
// and what somebody fills in stay as they are. If no answer comes, the page says so, and shows
// no longer how the cluster is.
const pace = 5000; // between two looks, in ms
const old = 20000; // how late a look may be
const late = document.getElementById("late");
let fresh = Date.now();
let wait = pace; // until the next look
let trouble = "";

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
  const stale = trouble !== "" || Date.now() - fresh > wait + old;
  document.body.classList.toggle("stale", stale);
  late.hidden = !stale;
  const text = "This page is stale. Last updated at " + document.querySelector(".asof time").textContent + " UTC. " + trouble;
  if (stale && late.textContent !== text) late.textContent = text;
}

async function look() {
  const begun = Date.now();
  const main = document.getElementById("main");
  try {
    const answer = await fetch(location.href, { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(old) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const next = page.getElementById("main");
    if (!next || answer.status >= 500) throw new Error(page.querySelector("[role=alert]:not([hidden])")?.textContent || "The server sent an unexpected response.");
    // What the pointer is on does not move away from under it, for a while.
    if (!main.querySelector("a:hover") || Date.now() - fresh > old / 2) {
      renew(main, next);
      fresh = begun;
    }
    trouble = "";
  } catch (e) {
    trouble = e instanceof DOMException || e instanceof TypeError ? "The replica is not responding." : e.message;
  }
  wait = Math.max(pace, 10 * (Date.now() - begun)); // a page that takes long is asked for less often
  tell();
  setTimeout(look, wait);
}

setTimeout(look, pace);
setInterval(tell, 1000); // after a night in a closed laptop too
document.addEventListener("visibilitychange", tell);
setTimeout(() => { // what was done is no news any more
  const url = new URL(location.href);
  if (url.searchParams.has("done")) {
    url.searchParams.delete("done");
    history.replaceState(null, "", url);
  }
}, 6 * pace);
