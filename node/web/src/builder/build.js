"use strict";
// Keeps the fields and the text in sync during typing. Without this script, each button does that.
(() => {
  const form = document.getElementById("build");
  if (!form) return;
  const QUIET = 400; // ms without a key
  let turn = 0, timer;

  // Finds the matching control in a form; a checkbox also by its value.
  const same = (root, one) =>
    [...root.elements].find((other) => other.name === one.name && other.type === one.type && (one.type !== "checkbox" || other.value === one.value));
  const names = (root) => [...root.querySelectorAll(".forms [name]")].map((one) => one.name + one.type).join("\n");

  function take(next) {
    const active = document.activeElement;
    for (const id of ["lines", "wrong"]) {
      document.getElementById(id).innerHTML = next.querySelector("#" + id).innerHTML; // rendered and escaped by the server
    }
    form.elements.file.rows = next.elements.file.rows;
    if ("torn" in next.dataset) return; // invalid TOML: keep the fields
    if (active !== form.elements.file) form.elements.file.value = next.elements.file.value;
    for (const count of next.querySelectorAll("[data-count]")) {
      form.querySelector(`[data-count="${count.dataset.count}"]`).innerHTML = count.innerHTML;
    }
    if (names(form) !== names(next) || "torn" in form.dataset) {
      const { id, selectionStart } = active;
      form.querySelector(".forms").replaceWith(next.querySelector(".forms"));
      delete form.dataset.torn;
      const again = id && !active.isConnected && document.getElementById(id);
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

  async function keep() {
    const own = ++turn;
    const body = new URLSearchParams(new FormData(form));
    body.set("go", "stay");
    try {
      const answer = await fetch(form.action.split("#")[0], { method: "POST", body });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      const next = page.getElementById("build");
      // Drops the response if there has been newer input.
      if (answer.ok && next && own === turn) take(next);
    } catch { /* the next key, or a button, tries again */ }
  }

  form.addEventListener("input", (event) => {
    turn++;
    clearTimeout(timer);
    if (event.isComposing || event.target.name?.startsWith("template ")) return;
    timer = setTimeout(keep, QUIET);
  });
  form.addEventListener("submit", () => { turn++; clearTimeout(timer); });
})();
