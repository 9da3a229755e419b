// Sends the form of an action only once for a double click. A second yield request could reach the next holder.
const doubleClick = 2000; // in ms; a later click is meant, as after a request that hangs
const sentAt = new WeakMap(); // by form

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  if (event.timeStamp - sentAt.get(form) < doubleClick) event.preventDefault();
  else sentAt.set(form, event.timeStamp);
});
