"use strict";
const messages = JSON.parse(document.querySelector("[data-messages]")?.dataset.messages ?? "{}");
const t = (text, values = {}) => (messages[text] ?? text).replace(/\{(\w+)\}/g, (_, name) => values[name]);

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

// What an element stands for. Its position does not tell, because rows come and go.
function identify(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return node.nodeName;
  const link = node.matches("tr, li, article") ? node.querySelector("a[href]") : node;
  const summary = node.matches("details") ? node.querySelector("summary")?.textContent.replace(/\d+/g, "") : "";
  const form = node.matches("form") ? node.getAttribute("action") : "";
  const value = node.matches("button, [type=checkbox], [type=radio]") ? node.getAttribute("value") : "";
  return [node.nodeName, node.id, link?.getAttribute("href"), node.getAttribute("name"), summary, form, value].join(" ");
}

// Makes the children of `old` equal to those of `next`. Nodes that remain keep their focus, input and scroll position.
function patch(old, next) {
  const kept = new Map();
  for (const node of old.childNodes) {
    const key = identify(node);
    if (kept.has(key)) kept.get(key).push(node); else kept.set(key, [node]);
  }
  const pairs = [...next.childNodes].map((node) => [kept.get(identify(node))?.shift(), node]);
  for (const node of [...kept.values()].flat()) node.remove();
  let at = old.firstChild;
  for (const [here, wanted] of pairs) {
    if (here && here === at) at = at.nextSibling; else old.insertBefore(here ?? wanted, at);
    if (!here || here.isEqualNode(wanted)) continue;
    if (here.nodeType !== Node.ELEMENT_NODE) {
      here.nodeValue = wanted.nodeValue;
      continue;
    }
    for (const name of new Set([...here.getAttributeNames(), ...wanted.getAttributeNames()])) {
      const value = wanted.getAttribute(name);
      if (name === "open" || here.getAttribute(name) === value) continue; // the reader opens and closes details
      if (value === null) here.removeAttribute(name); else here.setAttribute(name, value);
    }
    patch(here, wanted);
  }
}

// Replaces an element's content with markup that the server has rendered and escaped.
function update(element, markup) {
  const next = document.createElement("template"), active = document.activeElement;
  next.innerHTML = markup;
  localise(next.content.querySelectorAll("time"));
  const place = (node) => identify(node) + identify(node.closest("tr, li, article") ?? element);
  const focus = element.contains(active) && place(active);
  const open = new Set([...element.querySelectorAll("details[open]")].map(place));
  const before = new Set(element.querySelectorAll("details"));
  patch(element, next.content);
  // A row that has moved to another parent is new.
  for (const details of element.querySelectorAll("details")) {
    if (!before.has(details) && open.has(place(details))) details.open = true;
  }
  if (!focus || document.activeElement === active) return;
  // If the control is gone, no other takes its focus: Enter would trigger an action that was never chosen.
  const again = active.isConnected ? active : [...element.querySelectorAll(active.localName)].find((one) => place(one) === focus);
  if (!again) element.tabIndex = -1;
  (again ?? element).focus({ preventScroll: true });
}

// The builder's draft (build.js) arrives with a session from another server, and ends with the log-out.
(() => {
  const { user, draft } = document.querySelector("[data-draft]")?.dataset ?? {};
  if (draft) {
    const resource = new URL(document.querySelector("[data-draft] a").href).searchParams.get("resource");
    sessionStorage.setItem(["draft", user, resource].filter(Boolean).join(" "), draft);
  }
  document.querySelector("form[action='/logout']")?.addEventListener("submit", () => {
    if (document.getElementById("lost").hidden) sessionStorage.clear();
  });
})();

// Live updates. Without this script a page is complete, but does not change after loading.
(() => {
  const live = document.getElementById("live");
  if (!live) return;
  const lost = document.getElementById("lost");
  let others = live.dataset.others.split(" ").filter(Boolean);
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
    delete element.dataset.long; // only the first paint skips off-screen content
    update(element, data.slice(end + 1));
    element.dataset.v = version;
  }

  function open() {
    source?.close();
    opened = Date.now();
    broken = false;
    source = new EventSource("/live?page=" + encodeURIComponent(page));
    const on = (kind, act) => source.addEventListener(kind, ({ data }) => { hear(); act(data); });
    on("beat", () => {});
    on("here", () => {});
    // Behind a reverse proxy, the page stays with the proxy.
    on("host", (host) => { if (host !== location.host) others = []; });
    on("part", put);
    on("pass", (data) => { pass = data; live.dataset.ready = ""; });
    on("over", () => { source.close(); location.replace(back); });
    source.onerror = () => {
      source.close();
      broken = true;
      miss(t("Connection lost. This page is stale; reconnecting."));
    };
  }

  async function alive(place, after) {
    await new Promise((done) => setTimeout(done, after));
    const answer = await fetch(place + "/alive", { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(2000) });
    if (answer.type !== "opaque" && !answer.ok) throw new Error("only a proxy answers");
    return place;
  }

  // Moves the session to another server, with the token that this one signed.
  function goOn(place) {
    const form = document.createElement("form");
    form.method = "post";
    form.action = place + "/go-on?lang=" + document.documentElement.lang;
    const user = document.getElementById("build")?.dataset.user;
    const draft = user ? sessionStorage.getItem("draft " + user) ?? "" : "";
    for (const [name, value] of [["pass", pass], ["page", wanted ?? back], ["draft", draft]]) {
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
      if (place !== "") {
        goOn(place);
        // A second jump would cancel this one, and find its token used.
        await new Promise((done) => setTimeout(done, 10000));
      } else if (wanted) location.assign(wanted);
      else open();
    } catch { /* no server answers yet */ }
    seeking = false;
  }

  setInterval(() => {
    if (document.hidden) return;
    const quiet = Date.now() - heard;
    if (quiet > QUIET) miss(t("No answer for {seconds} s. This page is stale; reconnecting.", { seconds: Math.round(quiet / 1000) }));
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
    miss(t("No server is reachable, so nothing was sent. Reconnecting."));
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
