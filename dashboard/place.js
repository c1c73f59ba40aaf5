/*
 * The overview is rebuilt when the user returns from a lock's page, and its panels arrive one after
 * another, so the browser can restore neither the scroll position nor the focus.
 */

/**
 * The link by which the user has left the overview, and the section that had it.
 *
 * @type {{ search: string, section: string, top: number, href: string } | undefined}
 */
let place;

const inputs = ['keydown', 'pointerdown', 'wheel'];

/** @param {MouseEvent} event a click in the overview, before the address changes */
export function rememberPlace({ target }) {
  const link = target instanceof Element ? target.closest('a.name') : null;
  const section = link?.closest('section');
  if (!link || !section) return;
  place = {
    search: location.search,
    section: `section.${section.className}`,
    top: section.getBoundingClientRect().top,
    href: link.getAttribute('href') ?? '',
  };
}

/**
 * Keeps the remembered section where it was, until the user acts or all panels have had time to
 * load. The focus goes to the link, or stays on the section if the lock has left it.
 *
 * @param {HTMLElement} overview
 */
export function restorePlace(overview) {
  if (place?.search !== location.search) return;
  const { section: selector, top, href } = place;
  place = undefined;
  const restore = () => {
    const section = overview.querySelector(selector);
    if (!(section instanceof HTMLElement)) return;
    scrollBy(0, section.getBoundingClientRect().top - top);
    const link = [...section.querySelectorAll('a')].find((it) => it.getAttribute('href') === href);
    section.tabIndex = -1;
    (link ?? section).focus({ preventScroll: true });
  };
  const observer = new MutationObserver(restore);
  observer.observe(overview, { childList: true, subtree: true });
  const signal = AbortSignal.timeout(10_000);
  const stop = () => observer.disconnect();
  signal.addEventListener('abort', stop);
  for (const input of inputs) addEventListener(input, stop, { signal });
  restore();
}
