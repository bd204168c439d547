// Follows the changes of the page, and adds keys. Everything else works without it.
// The scripts of subsystems follow this one. They may use `$` and `isShortcut`, and get the event `parts` after each update.
'use strict';
const $ = id => document.getElementById(id);
const live = $('live'), address = document.body.dataset.live;

// Makes an element like another one, and keeps what the user did: focus, selection, opened details, scrolled boxes.
function update(old, now) {
  if (old.isEqualNode(now)) return;
  if (old.nodeName !== now.nodeName) return old.replaceWith(now.cloneNode(true));
  if (old.nodeType !== 1) return void (old.data = now.data);
  if (now.dataset.keep !== undefined) return;
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name) && !['open', 'hidden'].includes(name)) old.removeAttribute(name);
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value && !['open', 'hidden'].includes(name)) old.setAttribute(name, value);
  if (!['TEXTAREA', 'SELECT'].includes(old.nodeName)) updateContent(old, now);
}
// Rows and actions have a key, so that they keep their focus and their input while their neighbours come and go.
function updateContent(old, now) {
  const key = node => node.dataset?.key ?? (node.matches?.('.actions') ? '.actions' : undefined);
  const wanted = new Set([...now.childNodes].map(key)), known = new Map();
  for (const node of [...old.childNodes].filter(key)) {
    if (!wanted.has(key(node))) node.remove();
    else if (known.has(key(node))) known.get(key(node)).push(node);
    else known.set(key(node), [node]);
  }
  let at = old.firstChild;
  for (const next of now.childNodes) {
    const same = key(next) ? known.get(key(next))?.shift() : at && !key(at) ? at : null;
    // An element that is moved loses the focus, so the nodes in its way go instead.
    while (same && same !== at && !key(at)) { at = at.nextSibling; at.previousSibling.remove(); }
    if (same && same === at) { at = at.nextSibling; update(same, next); }
    else if (same) { old.insertBefore(same, at); update(same, next); }
    else old.insertBefore(next.cloneNode(true), at);
  }
  while (at) { const next = at.nextSibling; at.remove(); at = next; }
}

// Updates wait while the pointer is pressed: a browser drops the click if its target moves away before the release.
const pendingParts = new Map();
let isPressed = false;
function showPendingParts() {
  if (isPressed) return;
  for (const [id, html] of pendingParts) {
    const now = document.createElement('div'), old = $(id);
    now.innerHTML = html;
    if (old) updateContent(old, now);
  }
  pendingParts.clear();
  document.dispatchEvent(new Event('parts'));
}
// The click follows the release, on touch screens in a later task.
const CLICK_DELAY_MS = 50;
function endPress() {
  if (isPressed && pendingParts.size) setTimeout(showPendingParts, CLICK_DELAY_MS);
  isPressed = false;
}
// Menus and other windows swallow the release.
addEventListener('pointerdown', ({ button, target }) => { if (button === 0 && !target.closest('select')) isPressed = true; });
addEventListener('pointermove', ({ buttons }) => { if (!buttons) endPress(); });
for (const type of ['pointerup', 'pointercancel', 'contextmenu', 'blur']) addEventListener(type, endPress);

// Hidden pages don't follow: browsers have few connections for each site, and nobody looks.
let events = null, watchdog;
function follow() {
  events?.close();
  clearTimeout(watchdog);
  if (document.hidden || address === undefined) return;
  expectNews();
  events = new EventSource('events' + (address.startsWith('./') ? address.slice(2) : '/' + address));
  events.addEventListener('parts', event => {
    const { build, parts } = JSON.parse(event.data);
    if (build !== document.body.dataset.build) return location.reload();
    say('', 'Live');
    expectNews();
    for (const { id, html } of parts) pendingParts.set(id, html);
    showPendingParts();
  });
  events.onerror = sayLost;
}
// A frozen node or a dead network closes no stream, and browsers don't open one again that was refused.
const SILENCE_MS = 25000;
function expectNews() {
  clearTimeout(watchdog);
  watchdog = setTimeout(() => { sayLost(); follow(); }, SILENCE_MS);
}
function sayLost() { say('lost', 'No connection. This is the last known state.'); }
function say(state, text) {
  if (live.textContent === text) return;
  live.className = state;
  live.textContent = text;
  $('stale').textContent = state === 'lost' ? 'This page gets no updates, so the state of the cluster is unknown.' : '';
}
document.addEventListener('visibilitychange', follow);

// Lists what an actor handles, as it happens.
class Trace extends EventSource {}
const trace = document.querySelector('[data-trace]');
if (trace) {
  trace.hidden = false;
  trace.querySelector('button').addEventListener('click', () => {
    const rows = trace.querySelector('tbody'), source = new Trace(trace.dataset.trace);
    const add = (...cells) => cells.forEach((text, at, { length }) => {
      const cell = (at ? rows.lastChild : rows.appendChild(document.createElement('tr'))).appendChild(document.createElement('td'));
      cell.textContent = text;
      if (!at && length > 1) cell.className = 'n';
    });
    rows.replaceChildren();
    source.onmessage = ({ data }) => { const { after_us, event, what } = JSON.parse(data); add(`${(after_us / 1000).toFixed(1)} ms`, event, what); };
    for (const end of ['over', 'error']) source.addEventListener(end, () => { source.close(); add('', 'end', ''); });
  });
}

// Sends the requests of the API's page, and shows the answers as they come. Streams end after a while.
const ANSWER_MS = 10000, ANSWER_CHARS = 100000;
document.addEventListener('submit', async event => {
  const form = event.target, { method, path } = form.dataset;
  if (!method) return;
  event.preventDefault();
  const query = new URLSearchParams(), output = form.querySelector('pre'), body = form.querySelector('textarea')?.value;
  let to = path.slice(1);
  for (const [name, value] of new FormData(form)) {
    if (to.includes(`{${name}}`)) to = to.replace(`{${name}}`, encodeURIComponent(value));
    else if (value) query.append(name, value);
  }
  if (query.size) to += '?' + query;
  const show = text => { output.hidden = false; output.textContent = `${method} /${to}\n${text}`; };
  show('…');
  let status = '', text = '';
  try {
    const answer = await fetch(to, { method, body, signal: AbortSignal.timeout(ANSWER_MS) });
    status = `${answer.status} ${answer.statusText}\n\n`;
    show(status);
    for await (const part of answer.body?.pipeThrough(new TextDecoderStream()) ?? []) {
      text += part;
      show(status + text);
      if (text.length > ANSWER_CHARS) break;
    }
    if (/json/.test(answer.headers.get('content-type'))) text = JSON.stringify(JSON.parse(text), null, 2);
  } catch (error) { if (!status) text = String(error); }
  show(status + text);
});

// Copies the text of an element. It selects it, since browsers offer the clipboard itself only to encrypted pages.
function copy(button, element) {
  getSelection().selectAllChildren(element);
  button.textContent = document.execCommand('copy') ? 'Copied' : 'Selected';
  setTimeout(() => { button.textContent = 'Copy'; }, 1500);
}
document.addEventListener('click', ({ target }) => {
  if (target.matches('.copy')) copy(target, target.previousElementSibling);
  else if (target.matches('[data-open]')) $(target.dataset.open).showModal();
  else if (target.matches('[data-all]')) for (const box of target.closest('table').querySelectorAll('tbody input[type=checkbox]')) box.checked = target.checked;
});
// Tooltips of times say how long ago that was, and the time at the reader's place.
document.addEventListener('mouseover', ({ target }) => {
  const time = target.closest('time'), s = time && (Date.now() - new Date(time.dateTime)) / 1000;
  if (!time) return;
  const [count, unit] = [[86400, 'day'], [3600, 'hour'], [60, 'minute'], [1, 'second']].map(([size, name]) => [Math.trunc(s / size), name]).find(([count]) => count) ?? [0, 'second'];
  const age = new Intl.RelativeTimeFormat('en', { numeric: 'auto' }).format(-count, unit);
  time.title = `${age}\n${time.dateTime} (UTC)\n${new Date(time.dateTime).toLocaleString('en-GB', { timeZoneName: 'short' })}`;
});
// On narrow screens, the navigation is one line that scrolls.
document.querySelector('header [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });

let goes = false;
const isShortcut = event => !(event.ctrlKey || event.metaKey || event.altKey || event.target.closest('input, select, textarea, dialog'));
document.addEventListener('keydown', event => {
  if (!isShortcut(event)) return;
  const key = event.key;
  const target = goes && document.querySelector(`[data-go="${CSS.escape(key)}"]`);
  goes = false;
  if (target) target.click();
  else if (key === 'g') goes = true;
  else if (key === '?') $('keys').showModal();
  else if (key === '/') (document.querySelector('input[type=search]') ?? document.querySelector('main input'))?.focus();
  else if (key === 'n') document.querySelector('a[rel=next]')?.click();
  else if (key === 'j' || key === 'k') {
    const links = [...document.querySelectorAll('tbody tr')].map(row => row.querySelector('a')).filter(Boolean);
    const at = links.findIndex(link => link.closest('tr').contains(document.activeElement));
    links[key === 'j' ? Math.min(at + 1, links.length - 1) : Math.max(at - 1, 0)]?.focus();
  }
  else return;
  event.preventDefault();
});
follow();
