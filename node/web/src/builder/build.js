"use strict";
// Keeps the fields and the text in sync during typing, and the draft in this tab's storage. It sends the form without
// leaving the page, so that Back, Reload and a lost server cost no input. Without this script, each button is a POST.
(() => {
  const form = document.getElementById("build");
  if (!form) return;
  const QUIET = 400, RETRY = 2000; // ms without a key; ms after a failure
  const KEY = "draft " + form.dataset.user;
  const firstView = form.dataset.view;
  const part = (id) => document.getElementById(id);
  let turn = 0, timer, edited = false;

  // Finds the matching control in a form; a checkbox also by its value.
  const same = (root, one) =>
    [...root.elements].find((other) => other.name === one.name && other.type === one.type && (one.type !== "checkbox" || other.value === one.value));
  const names = (root) => [...root.querySelectorAll(".forms [name]")].map((one) => one.name + one.type).join("\n");
  const entries = () => [...new FormData(form)];

  function store() {
    try {
      if (edited) sessionStorage.setItem(KEY, JSON.stringify(entries())); else sessionStorage.removeItem(KEY);
    } catch { /* storage is full or disabled: the draft is still in the page */ }
  }

  function stored() {
    try { return JSON.parse(sessionStorage.getItem(KEY)); } catch { return null; }
  }

  // Takes the answer to a pause in typing, without disturbing the field that has the focus.
  function take(next) {
    const active = document.activeElement;
    for (const id of ["lines", "wrong", "preview"]) {
      part(id).innerHTML = next.querySelector("#" + id).innerHTML; // rendered and escaped by the server
    }
    form.elements.file.rows = next.elements.file.rows;
    if ("torn" in next.dataset) return; // invalid TOML: keep the fields
    if (active !== form.elements.file) form.elements.file.value = next.elements.file.value;
    for (const count of next.querySelectorAll("[data-count]")) {
      form.querySelector(`[data-count="${count.dataset.count}"]`).innerHTML = count.innerHTML;
    }
    // The last step shows the plan that its button confirms.
    if (names(form) !== names(next) || "torn" in form.dataset || form.dataset.view === "to finish") {
      const { id, selectionStart } = active;
      form.elements.seen.value = next.elements.seen.value;
      form.querySelector(".forms").replaceWith(next.querySelector(".forms"));
      delete form.dataset.torn;
      const again = id && !active.isConnected && part(id);
      if (again) {
        again.focus({ preventScroll: true });
        if (selectionStart != null) again.setSelectionRange(selectionStart, selectionStart);
      }
      return;
    }
    const notes = [...next.querySelectorAll("[data-notes], [data-item]")];
    [...form.querySelectorAll("[data-notes], [data-item]")].forEach((old, at) => {
      old.innerHTML = notes[at]?.innerHTML ?? "";
      old.parentElement.classList.toggle("wrong", notes[at]?.parentElement.classList.contains("wrong") ?? false);
    });
    for (const one of next.elements) {
      const here = one.name && one.type !== "submit" && one.name !== "file" && same(form, one);
      if (!here) continue;
      if (one.ariaInvalid) here.ariaInvalid = one.ariaInvalid; else here.removeAttribute("aria-invalid");
      if (here === active) continue;
      if (one.type === "checkbox") here.checked = one.checked;
      else if (here.value !== one.value) here.value = one.value;
    }
  }

  // Says why the draft is unchecked; without a reason, it is checked.
  function report(why) {
    form.classList.toggle("unchecked", Boolean(why));
    part("unchecked").hidden = !why;
    if (why && part("unchecked").textContent !== why) part("unchecked").textContent = why;
  }

  // Returns the form that the server answers with, unless that fails or there has been newer input.
  async function send(fields, go, retry) {
    const own = ++turn, body = new URLSearchParams(fields);
    clearTimeout(timer);
    body.set("go", go);
    let next, why = t("The server does not answer, so the draft is not checked. It is kept in this tab.");
    try {
      const isQuick = go === "stay" || part("lost")?.hidden === false; // a push may wait for every server
      const signal = AbortSignal.timeout(isQuick ? 15000 : 120000);
      const answer = await fetch(form.action.split("#")[0], { method: "POST", body, signal });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      next = page.getElementById("build");
      const reason = (page.querySelector("[role=alert]") ?? page.body).textContent.trim().slice(0, 300);
      if (answer.status < 502) why = t("The draft is not checked, but kept in this tab: {reason}", { reason });
    } catch { /* reported below */ }
    if (own !== turn) return null;
    report(next ? "" : why);
    if (!next) timer = setTimeout(retry, RETRY);
    return next;
  }

  async function keep() {
    const next = await send(entries(), "stay", keep);
    if (next) take(next);
    store();
  }

  // Does what a button does, and replaces the whole form. Only the check is retried, never the button.
  async function press(go, fields = entries(), retry = keep) {
    const { view } = form.dataset, text = form.elements.file.value, active = document.activeElement;
    form.inert = true;
    const next = await send(fields, go, retry);
    form.inert = false;
    if (!next) {
      active.focus();
      return false;
    }
    for (const name of ["view", "torn"]) {
      if (name in next.dataset) form.dataset[name] = next.dataset[name]; else delete form.dataset[name];
    }
    form.replaceChildren(...next.childNodes);
    edited = !("saved" in next.dataset) && (edited || text !== form.elements.file.value);
    store();
    const stays = view === form.dataset.view && !part("here").textContent;
    const button = [...form.querySelectorAll("button:not([hidden])")].find((one) => one.value === go);
    const target = form.querySelector("[autofocus]") ?? (stays ? part(active.id) ?? button : null);
    (target ?? part("here")).focus({ preventScroll: !target });
    if (!target && form.getBoundingClientRect().top < 0) form.scrollIntoView();
    return true;
  }

  async function download() {
    await keep();
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([form.elements.file.value], { type: "application/toml" }));
    link.download = "cluster.toml";
    link.click();
  }

  form.addEventListener("input", (event) => {
    turn++;
    clearTimeout(timer);
    edited = true;
    store();
    if (event.isComposing || event.target.name?.startsWith("template ")) return;
    timer = setTimeout(keep, QUIET);
  });
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    event.stopPropagation(); // live.js would report that nothing was sent
    const go = event.submitter?.value ?? "stay";
    if (go === "take") return download();
    if (!await press(go) || history.state?.view === form.dataset.view) return;
    // Back must not lead to a template that has been added.
    history[go === "apply" ? "replaceState" : "pushState"]({ view: form.dataset.view }, "");
  });
  form.addEventListener("click", (event) => {
    if (event.target.id !== "discard") return;
    edited = false;
    store();
    history.replaceState(null, "");
    location.reload();
  });
  addEventListener("popstate", (event) => press(event.state?.view ?? firstView));

  // Continues a stored draft, at the step that the browser's history has.
  async function restore() {
    const draft = stored(), view = history.state?.view;
    edited = Boolean(draft);
    if (draft || (view && view !== firstView)) {
      if (!await press(view ?? "stay", draft ?? entries(), restore)) return;
      part("restored").hidden = !draft;
    }
    history.replaceState({ view: form.dataset.view }, "");
  }
  restore();
})();
