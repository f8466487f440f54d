"use strict";
// Shows the page's UTC times in the browser's zone, with the offset. UTC appears on hover.
function localise(times) {
  for (const time of times) {
    const at = new Date(time.dateTime), ahead = -at.getTimezoneOffset();
    if (!ahead) continue;
    const text = (minutes) => new Date(minutes * 60000).toISOString().slice(0, 19).replace("T", " ");
    time.title = time.textContent;
    time.textContent = `${text(at / 60000 + ahead)} ${ahead < 0 ? "-" : "+"}${text(Math.abs(ahead)).slice(11, 16)}`;
  }
}
localise(document.querySelectorAll("time"));

// Live updates. Without this script a page is complete, but does not change after loading.
(() => {
  const live = document.getElementById("live");
  if (!live) return;
  const lost = document.getElementById("lost");
  const others = live.dataset.others.split(" ").filter(Boolean);
  const floats = "floats" in live.dataset;
  const page = location.pathname + location.search;
  const back = location.pathname === "/do" ? "/" : page;
  const QUIET = 2500; // ms; a live server sends a keep-alive every second
  const FLOATS_WITHIN = 3500; // ms to wait for a floating address to move
  let source, pass = "", heard = Date.now(), opened = 0, broken = false, seeking = false, wanted;

  function hear() {
    heard = Date.now();
    broken = false;
    document.body.classList.remove("old");
    lost.hidden = true;
  }

  function miss(words) {
    document.body.classList.add("old");
    lost.hidden = false;
    lost.textContent = words;
  }

  // The first line holds the element's id and the version of its content.
  function put(data) {
    const end = data.indexOf("\n");
    const [id, version] = data.slice(0, end).split(" ");
    const element = document.getElementById(id);
    if (!element || element.dataset.v === version) return;
    const reachable = () => [...element.querySelectorAll("a, button, input, summary")];
    const focus = reachable().indexOf(document.activeElement);
    const unfolded = () => [...element.querySelectorAll("details")];
    const open = unfolded().map((details) => details.open);
    delete element.dataset.long; // only the first paint skips off-screen content
    element.innerHTML = data.slice(end + 1); // rendered and escaped by the server
    element.dataset.v = version;
    localise(element.querySelectorAll("time"));
    const now = unfolded();
    if (now.length === open.length) now.forEach((details, which) => { details.open = open[which]; });
    if (focus >= 0) reachable()[focus]?.focus({ preventScroll: true });
  }

  function open() {
    source?.close();
    opened = Date.now();
    broken = false;
    source = new EventSource("/live?page=" + encodeURIComponent(page));
    const on = (kind, act) => source.addEventListener(kind, ({ data }) => { hear(); act(data); });
    on("beat", () => {});
    on("here", () => {});
    on("part", put);
    on("pass", (data) => { pass = data; live.dataset.ready = ""; });
    on("over", () => { source.close(); location.replace(back); });
    source.onerror = () => {
      source.close();
      broken = true;
      miss("Connection lost. This page is stale; reconnecting.");
    };
  }

  async function alive(place, after) {
    await new Promise((done) => setTimeout(done, after));
    await fetch(place + "/alive", { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(2000) });
    return place;
  }

  // Moves the session to another server, with the token that this one signed.
  function goOn(place) {
    const form = document.createElement("form");
    form.method = "post";
    form.action = place + "/go-on";
    for (const [name, value] of [["pass", pass], ["page", wanted ?? back]]) {
      const field = document.createElement("input");
      [field.type, field.name, field.value] = ["hidden", name, value];
      form.append(field);
    }
    document.body.append(form);
    form.submit();
  }

  async function seek(quiet) {
    if (seeking) return;
    seeking = true;
    const after = Math.max(400, floats ? FLOATS_WITHIN - quiet : 0);
    const elsewhere = pass ? others.map((one) => alive(one, after)) : [];
    try {
      const place = await Promise.any([alive("", 0), ...elsewhere]);
      if (place !== "") goOn(place);
      else if (wanted) location.assign(wanted);
      else open();
    } catch { /* no server answers yet */ }
    seeking = false;
  }

  setInterval(() => {
    if (document.hidden) return;
    const quiet = Date.now() - heard;
    if (quiet > QUIET) miss(`No answer for ${Math.round(quiet / 1000)} s. This page is stale; reconnecting.`);
    if (broken || (quiet > QUIET && Date.now() - opened > QUIET)) seek(quiet);
  }, 500);

  // While disconnected, a click is deferred until a server is reached, and no form is sent.
  document.addEventListener("click", (event) => {
    const link = event.target.closest("a[href^='/']");
    if (!link || lost.hidden || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    wanted = link.getAttribute("href");
  });
  document.addEventListener("submit", (event) => {
    if (lost.hidden || event.target.method === "dialog") return;
    event.preventDefault();
    miss("No server is reachable, so nothing was sent. Reconnecting.");
  });

  // Only the visible tab keeps a stream open.
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) {
      source?.close();
    } else {
      heard = Date.now();
      open();
    }
  });
  // Opens the stream after the first paint, so as not to delay it.
  requestAnimationFrame(() => setTimeout(open, 50));
})();

// Keyboard shortcuts, for navigation only. Their dialog can disable them.
(() => {
  const pages = [...document.querySelectorAll("header nav a[data-key]")];
  const button = document.getElementById("keys-list");
  if (!button) return;
  const dialog = button.nextElementSibling, off = dialog.querySelector("input");
  off.checked = localStorage.getItem("keys") === "off";
  off.addEventListener("change", () => localStorage.setItem("keys", off.checked ? "off" : "on"));
  button.hidden = false;
  button.addEventListener("click", () => dialog.showModal());
  let leads = false;

  function along(by) {
    const rows = [...document.querySelectorAll("tbody th a")];
    const at = rows.indexOf(document.activeElement);
    rows[at < 0 ? 0 : Math.min(Math.max(at + by, 0), rows.length - 1)]?.focus();
  }

  function search() {
    const field = document.querySelector("form.search input:not([type=checkbox])");
    if (field) field.focus(); else location.assign("/events");
  }

  document.addEventListener("keydown", (event) => {
    const typed = event.target.closest("input, textarea, select, dialog[open]");
    if (typed || off.checked || event.ctrlKey || event.altKey || event.metaKey) return;
    const page = leads && pages.find((one) => one.dataset.key === event.key);
    leads = !leads && event.key === "g";
    const does = page ? () => page.click()
      : { "?": () => dialog.showModal(), "/": search, j: () => along(1), k: () => along(-1) }[event.key];
    if (!does) return;
    event.preventDefault();
    does();
  });
})();
