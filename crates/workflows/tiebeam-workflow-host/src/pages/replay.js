// Steps through the events of a workflow: colours its graph, moves the line in its timeline and marks the row.
class Replay {
  constructor(box) {
    this.box = box;
    [this.range, this.speed, this.output] = ['input', 'select', 'output'].map(name => box.querySelector(name));
    this.box.hidden = false;
    this.isPlaying = false;
    this.refresh();
    this.range.addEventListener('input', () => { this.isUsed = true; this.show(+this.range.value); });
    box.addEventListener('click', event => {
      const act = event.target.closest('button')?.dataset.act;
      this.isUsed ||= Boolean(act);
      if (act === 'play') this.play(!this.isPlaying);
      else if (act) { this.play(false); this.show({ first: 0, back: this.at - 1, next: this.at + 1, last: this.events.length }[act]); }
    });
  }
  // The page may know more events by now.
  refresh() {
    const data = $('replay-data').dataset.events;
    if (data === this.data) return void (this.at < this.events.length && this.show(this.at));
    const wasAtEnd = this.at === undefined || this.at === this.events.length;
    this.data = data;
    this.events = JSON.parse(data);
    this.range.max = this.events.length;
    this.show(wasAtEnd && !this.isPlaying ? this.events.length : this.at);
  }
  show(at) {
    const before = this.at;
    this.at = Math.max(0, Math.min(at, this.events.length));
    this.range.value = this.at;
    // A replay has only the beginning of a long history, and the page shows its end.
    if (this.isUsed || $('replay-data').dataset.cut === undefined) {
      const active = this.paint(this.events.slice(0, this.at));
      if (active && this.at !== before) this.reveal(active);
    }
    const event = this.events[this.at - 1];
    document.querySelector('tr.now')?.classList.remove('now');
    if (this.at < this.events.length) document.querySelector(`tr[data-key="e${this.at}"]`)?.classList.add('now');
    const now = document.querySelector('.chart .now'), [start, end] = now ? [+now.dataset.start, +now.dataset.end] : [];
    if (now && event) {
      const x = +now.dataset.left + (event[0] - start) / Math.max(end - start, 1) * now.dataset.width;
      now.setAttribute('x1', x); now.setAttribute('x2', x);
    }
    now?.toggleAttribute('hidden', !event || this.at === this.events.length);
    const said = event ? `${new Date(event[0]).toISOString().slice(11, 23)} ${event[1]} ${event[2]}` : 'before the first event';
    this.output.textContent = `${this.at} of ${this.events.length}: ${said}`;
    this.showState(this.at);
  }
  // Colours the states and the edges after these events, and returns the state that has changed last.
  paint(events) {
    const marks = new Map(events.flatMap(([, , , marks]) => marks)), edges = new Set(events.map(([, , , , edge]) => JSON.stringify(edge)));
    for (const edge of document.querySelectorAll('#graph .edge')) edge.classList.toggle('taken', edges.has(JSON.stringify([edge.dataset.from, edge.dataset.to])));
    const steps = [...document.querySelectorAll('#graph .step')];
    for (const step of steps) {
      const mark = marks.get(step.dataset.step) ?? 'waits';
      if (step.dataset.mark !== mark) { step.dataset.mark = mark; step.querySelector('.mark').textContent = mark === 'waits' ? '' : ' · ' + mark; }
    }
    const hasMarks = ([, , , marks]) => marks.length, [name] = (events.findLast(hasMarks) ?? this.events.find(hasMarks))?.[3][0] ?? [];
    return steps.find(step => step.dataset.step === name);
  }
  // Scrolls a state into view by its label, since a state that contains others may be larger than the box.
  reveal(step) {
    const box = step.closest('.graph'), margin = 40, label = () => step.querySelector('.kind').getBoundingClientRect();
    const [at, frame] = [label(), box.getBoundingClientRect()];
    if (at.top < frame.top + margin || at.bottom > frame.bottom - margin) box.scrollTop += (at.top + at.bottom - frame.top - frame.bottom) / 2;
    if (at.left < frame.left + margin || at.right > frame.right - margin) box.scrollLeft += (at.left + at.right - frame.left - frame.right) / 2;
    if (this.isUsed && label().bottom > innerHeight - margin) box.scrollIntoView({ block: 'nearest' });
  }
  // Shows the data of the event's step before and after it, with the lines marked that changed.
  async showState(at) {
    const box = $('replay-state');
    box.hidden = !this.isUsed || at === 0;
    if (box.hidden) return;
    if (!(this.history?.length >= at)) this.history = await (await fetch(`api/workflows/${encodeURIComponent(box.dataset.id)}/history?limit=${this.events.length}`)).json();
    if (at !== this.at) return;
    const data = ({ details: { output, input, parameters, error, cause } }) => output ?? input ?? parameters ?? (error && { error, cause });
    const event = this.history[at - 1], ofStep = this.history.slice(0, at).filter(other => other.name === event.name && data(other) !== undefined);
    const now = ofStep.at(-1);
    // What a step has changed is the difference between its input and its output.
    const isEnd = event.event.endsWith('Exited'), earlier = ofStep.filter(other => other !== event && (!isEnd || other.event.endsWith('Entered')));
    const last = now === event ? earlier.at(-1) ?? now : now;
    const [before, after] = [last, now].map(of => (of ? JSON.stringify(data(of), null, 2) : 'no data').split('\n'));
    const lines = (lines, others) => lines.map(line => {
      const element = document.createElement(others.includes(line) ? 'span' : 'mark');
      element.textContent = line + '\n';
      return element;
    });
    const [left, right] = box.querySelectorAll('pre');
    left.replaceChildren(...lines(before, after));
    right.replaceChildren(...lines(after, before));
  }
  play(isPlaying) {
    clearTimeout(this.timer);
    if (isPlaying && this.at === this.events.length) this.show(0);
    this.isPlaying = isPlaying;
    this.box.querySelector('[data-act=play]').textContent = isPlaying ? 'Pause' : 'Play';
    if (isPlaying) this.step();
  }
  // Keeps the proportions of pauses, but nobody waits for hours.
  step() {
    const [last, next] = [this.events[this.at - 1], this.events[this.at]];
    if (!next) return this.play(false);
    const pause = Math.min(Math.max(last ? next[0] - last[0] : 0, 250), 2000) / this.speed.value;
    this.timer = setTimeout(() => { this.show(this.at + 1); this.step(); }, pause);
  }
}
if ($('replay')) {
  const replay = new Replay($('replay'));
  document.addEventListener('parts', () => replay.refresh());
  document.addEventListener('keydown', event => {
    const act = { ' ': 'play', ArrowLeft: 'back', ArrowRight: 'next' }[event.key];
    if (!act || !isShortcut(event) || (event.key === ' ' && event.target.closest('button, summary, a'))) return;
    document.querySelector(`#replay [data-act=${act}]`).click();
    event.preventDefault();
  });
}
