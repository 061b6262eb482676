// Scrolls the sidebar to the current page.
document.addEventListener("DOMContentLoaded", () => {
  const list = document.querySelector(".sidebar-scroll");
  const current = list?.querySelector(".current-page");
  if (!current) return;
  const below = current.getBoundingClientRect().top - list.getBoundingClientRect().top;
  list.scrollTo({ top: below - list.clientHeight / 2, behavior: "instant" });
});
