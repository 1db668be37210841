"use strict";
// Draws the charts of a page, shows their values under the pointer, and keeps the page of a live run up to date.
(() => {
  const SVG = "http://www.w3.org/2000/svg";
  const LIVE = document.body.dataset.live;
  const TOKEN = new URLSearchParams(location.search).get("token") || "";
  const EVERY = 2000; // milliseconds between looks at a live run
  let charts = JSON.parse(document.getElementById("charts").textContent);

  const make = (tag, attributes = {}, parent = null) => {
    const node = document.createElementNS(SVG, tag);
    for (const [k, v] of Object.entries(attributes)) node.setAttribute(k, v);
    if (parent) parent.append(node);
    return node;
  };
  const element = (tag, text = "", parent = null, name = "") => {
    const node = document.createElement(tag);
    node.textContent = text;
    if (name) node.className = name;
    if (parent) parent.append(node);
    return node;
  };
  const look = (s) => `h${s.hue % 8} d${((s.dash || 0) + Math.floor(s.hue / 8)) % 3}`;

  // -- numbers
  const exact = (v) => v == null ? "–"
    : v.toLocaleString("en", Math.abs(v) >= 1000 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 4 });
  const brief = (v) => {
    const size = Math.abs(v);
    for (const [limit, unit] of [[1e9, "G"], [1e6, "M"], [1e4, "k"]])
      if (size >= limit) return `${+(v / (unit === "k" ? 1e3 : limit)).toPrecision(4)}${unit}`;
    return size && size < 1e-3 ? v.toExponential().replace("e-", "e−") : String(+v.toPrecision(6)).replace("-", "−");
  };
  const stride = (low, high, count) => {
    const rough = (high - low) / Math.max(1, count), power = 10 ** Math.floor(Math.log10(rough));
    return power * [1, 2, 2.5, 5, 10].find((m) => m * power >= rough * 0.999);
  };
  const ticks = (low, high, count) => {
    const step = stride(low, high, count), found = [];
    for (let i = Math.ceil(low / step - 1e-9); i * step <= high + step * 1e-9; i++) found.push(+(i * step).toPrecision(12));
    return found;
  };
  const extent = (values) => {
    let low = Infinity, high = -Infinity;
    for (const v of values) { if (v < low) low = v; if (v > high) high = v; }
    return [low, high];
  };
  const nearest = (sorted, v) => {
    let a = 0, b = sorted.length - 1;
    while (b - a > 1) { const m = (a + b) >> 1; if (sorted[m] < v) a = m; else b = m; }
    return v - sorted[a] <= sorted[b] - v ? a : b;
  };

  // -- the frame: axes, and a scale for each
  const frame = (box, chart, height, xs, ys, categories) => {
    const width = Math.max(240, box.clientWidth);
    const step = stride(ys[0], ys[1], 5);
    ys = [Math.floor(ys[0] / step + 1e-6) * step, Math.ceil(ys[1] / step - 1e-6) * step];
    const marks = ticks(ys[0], ys[1], Math.round((ys[1] - ys[0]) / step));
    const left = 12 + 7 * Math.max(...marks.map((m) => brief(m).length)), right = 10, top = 26, bottom = 38;
    const svg = make("svg", { viewBox: `0 0 ${width} ${height}`, height, tabindex: 0, role: "img",
      "aria-label": `${chart.title}, ${chart.unit}. ${box.parentNode.querySelector("summary").textContent}. Arrow keys read values.` });
    const x = (v) => left + (v - xs[0]) / (xs[1] - xs[0] || 1) * (width - left - right);
    const y = (v) => height - bottom - (v - ys[0]) / (ys[1] - ys[0] || 1) * (height - top - bottom);
    for (const m of marks) {
      make("line", { class: "grid", x1: left, x2: width - right, y1: y(m), y2: y(m) }, svg);
      make("text", { x: left - 6, y: y(m) + 4, "text-anchor": "end" }, svg).textContent = brief(m);
    }
    const every = categories ? Math.ceil(categories.length * Math.max(...categories.map((c) => c.length + 2)) * 7 / (width - left)) : 1;
    const below = categories ? categories.map((c, i) => [i, c]).filter(([i]) => i % every === 0)
      : ticks(xs[0], xs[1], Math.floor((width - left) / 80)).map((m) => [m, brief(m)]);
    for (const [m, text] of below) {
      const end = x(m) > width - 24 ? "end" : "middle";
      make("text", { x: end === "end" ? width - right + 8 : x(m), y: height - bottom + 16, "text-anchor": end }, svg).textContent = text;
    }
    make("line", { class: "axis", x1: left, x2: width - right, y1: height - bottom, y2: height - bottom }, svg);
    make("text", { x: 0, y: 11 }, svg).textContent = chart.unit;
    make("text", { x: width - right, y: height - 5, "text-anchor": "end" }, svg).textContent = chart.x;
    return { svg, x, y, width, height, left, right, top, bottom };
  };

  const legend = (box, chart, values) => {
    if (chart.series.length < 2) return;
    const list = element("ul", "", box, "legend");
    for (const s of chart.series) {
      const item = element("li", "", list);
      const swatch = make("svg", { viewBox: "0 0 18 10", "aria-hidden": true, class: look(s) }, item);
      if (chart.kind === "lines") make("path", { d: "M0 5H18", class: `curve ${look(s)}${s.faint ? " faint" : ""}` }, swatch);
      else make("rect", { width: 12, height: 10, rx: 2, class: "bar" }, swatch);
      item.append(s.name + (values ? ` ${values(s)}` : ""));
    }
  };

  // -- values under the pointer, the finger or the arrow keys; `show(i)` gives [x, y, title, rows]
  const readable = (box, f, count, at, show) => {
    const tip = element("div", "", box, "tip"), cursor = make("g", {}, f.svg);
    tip.setAttribute("role", "status");
    tip.hidden = true;
    let now = -1;
    const hide = () => { now = -1; tip.hidden = true; cursor.replaceChildren(); };
    const move = (i) => {
      if (i === now) return;
      now = i;
      cursor.replaceChildren();
      tip.replaceChildren();
      const { x, title, rows } = show(i, cursor);
      element("b", title, tip);
      for (const [s, text] of rows) {
        const row = element("div", "", tip);
        element("i", "", row, look(s));
        row.append(`${s.name} `);
        element("b", text, row);
      }
      tip.hidden = false;
      const space = f.width - tip.offsetWidth;
      tip.style.left = `${Math.max(0, x + 14 > space ? Math.min(space, x - tip.offsetWidth - 14) : x + 14)}px`;
      tip.style.top = `${f.top + box.querySelector("svg[tabindex]").offsetTop || f.top}px`;
    };
    const pointed = (event) => {
      const r = f.svg.getBoundingClientRect();
      move(at((event.clientX - r.left) * f.width / r.width, (event.clientY - r.top) * f.height / r.height));
    };
    f.svg.addEventListener("pointermove", pointed);
    f.svg.addEventListener("pointerdown", pointed);
    f.svg.addEventListener("pointerleave", (event) => { if (event.pointerType === "mouse") hide(); });
    f.svg.addEventListener("blur", hide);
    f.svg.addEventListener("keydown", (event) => {
      const step = { ArrowRight: 1, ArrowLeft: -1, PageUp: 10, PageDown: -10, Home: -count, End: count }[event.key];
      if (event.key === "Escape") hide();
      if (!step) return;
      event.preventDefault();
      move(Math.min(count - 1, Math.max(0, (now < 0 ? (step < 0 ? count : -1) : now) + step)));
    });
  };

  // -- the three kinds
  const lines = (box, chart) => {
    const all = chart.series, most = all.reduce((a, s) => (s.x.length > a.x.length ? s : a));
    const xs = extent(all.flatMap((s) => s.x));
    let ys = extent(all.flatMap((s) => [...s.y, ...(s.low || []), ...(s.high || [])]));
    const lift = (v) => Math.max(chart.floor ?? v, v);
    ys[0] = lift(ys[0]);
    if (!chart.extremes && ys[0] > 0 && ys[0] < 0.7 * ys[1]) ys[0] = 0;
    if (xs[0] > 0 && xs[0] < 0.1 * xs[1]) xs[0] = 0;
    if (ys[0] === ys[1]) ys = ys[0] ? [Math.min(0, 2 * ys[0]), Math.max(0, 2 * ys[0])] : [0, 1];
    legend(box, chart);
    const f = frame(box, chart, box.clientWidth > 420 ? 250 : 200, xs, ys);
    const path = (x, y) => x.map((v, i) => `${i ? "L" : "M"}${f.x(v).toFixed(1)} ${f.y(lift(y[i])).toFixed(1)}`).join("");
    for (const s of all) if (s.low) {
      const back = path([...s.x].reverse(), [...s.low].reverse()).replace("M", "L");
      make("path", { class: `band ${look(s)}`, d: `${path(s.x, s.high)}${back}Z` }, f.svg);
    }
    for (const s of [...all].reverse()) {
      if (s.x.length === 1) make("circle", { class: `dot ${look(s)}`, cx: f.x(s.x[0]), cy: f.y(lift(s.y[0])), r: 3 }, f.svg);
      else make("path", { class: `curve ${look(s)}${s.faint ? " faint" : ""}`, d: path(s.x, s.y) }, f.svg);
    }
    box.append(f.svg);
    const show = (i, cursor) => {
      const v = most.x[i], rows = [];
      make("line", { class: "cursor", x1: f.x(v), x2: f.x(v), y1: f.top, y2: f.height - f.bottom }, cursor);
      for (const s of all) {
        const n = nearest(s.x, v);
        make("circle", { class: `dot ${look(s)}`, cx: f.x(s.x[n]), cy: f.y(lift(s.y[n])), r: 3.5 }, cursor);
        rows.push([s, exact(s.y[n]) + (s.low ? ` (${exact(s.low[n])} to ${exact(s.high[n])})` : "")]);
      }
      return { x: f.x(v), title: `${exact(v)} ${chart.x}`, rows };
    };
    readable(box, f, most.x.length, (x) => nearest(most.x, xs[0] + (x - f.left) / (f.width - f.left - f.right) * (xs[1] - xs[0])), show);
  };

  const bars = (box, chart) => {
    const n = chart.labels.length, high = extent(chart.series.flatMap((s) => s.y))[1];
    legend(box, chart);
    const f = frame(box, chart, box.clientWidth > 420 ? 250 : 200, [-0.5, n - 0.5], [0, high || 1], chart.labels);
    const slot = f.x(1) - f.x(0), wide = Math.min(48, slot * 0.8) / chart.series.length;
    const start = (i, k) => f.x(i) + (k - chart.series.length / 2) * wide;
    chart.series.forEach((s, k) => s.y.forEach((v, i) => make("rect", { class: `bar ${look(s)}`, x: start(i, k),
      width: Math.max(1, wide - 1), y: f.y(v), height: Math.max(0, f.y(0) - f.y(v)) }, f.svg)));
    box.append(f.svg);
    const show = (i, cursor) => {
      make("line", { class: "cursor", x1: f.x(i), x2: f.x(i), y1: f.top, y2: f.height - f.bottom }, cursor);
      return { x: f.x(i), title: `${chart.x.length > 20 ? "" : chart.x} ${chart.labels[i]}`, rows: chart.series.map((s) => [s, exact(s.y[i] ?? 0)]) };
    };
    readable(box, f, n, (x) => Math.min(n - 1, Math.max(0, Math.round((x - f.x(0)) / slot))), show);
  };

  const stack = (box, chart) => {
    const n = chart.labels.length, named = n > 1 ? 18 : 0, row = 30 + named;
    legend(box, chart, n > 1 ? null : (s) => `${exact(+s.y[0].toPrecision(2))} %`);
    const f = { width: Math.max(240, box.clientWidth), height: n * row + 6, top: 0 };
    f.svg = make("svg", { viewBox: `0 0 ${f.width} ${f.height}`, height: f.height, tabindex: 0, role: "img",
      "aria-label": `${chart.title}. ${box.parentNode.querySelector("summary").textContent}. Arrow keys read values.` });
    chart.labels.forEach((label, i) => {
      if (named) make("text", { x: 0, y: i * row + 13 }, f.svg).textContent = label;
      let x = 0;
      for (const s of chart.series) {
        const wide = s.y[i] / 100 * f.width;
        make("rect", { class: `bar ${look(s)}`, x, width: Math.max(0, wide - 1), y: i * row + named, height: 24 }, f.svg);
        x += wide;
      }
    });
    box.append(f.svg);
    const show = (i) => ({ x: f.width / 2, title: chart.labels[i], rows: chart.series.map((s) => [s, `${exact(s.y[i])} %`]) });
    readable(box, f, n, (_, y) => Math.min(n - 1, Math.max(0, Math.floor(y / row))), show);
  };

  const numbers = (place, chart) => {
    const wide = element("div", "", null, "wide"), body = element("table", "", wide);
    wide.tabIndex = 0;
    const head = element("tr", "", element("thead", "", body)), rows = element("tbody", "", body);
    for (const t of [chart.x || chart.unit, ...chart.series.map((s) => s.name)]) element("th", t, head).scope = "col";
    const most = chart.kind === "lines" ? chart.series.reduce((a, s) => (s.x.length > a.x.length ? s : a)).x : chart.labels;
    const step = chart.kind === "lines" ? Math.max(1, Math.ceil(most.length / 40)) : 1;
    for (let i = 0; i < most.length; i += step) {
      const row = element("tr", "", rows);
      element("th", chart.kind === "lines" ? exact(most[i]) : most[i], row).scope = "row";
      for (const s of chart.series) element("td", exact(chart.kind === "lines" ? s.y[nearest(s.x, most[i])] : s.y[i] ?? 0), row);
    }
    place.replaceChildren(wide);
  };

  const draw = (figure) => {
    const chart = charts[figure.dataset.chart], box = figure.querySelector(".plot"), more = figure.querySelector("details");
    if (!chart || box.contains(document.activeElement) || box.querySelector(".tip:not([hidden])")) return; // being read
    box.replaceChildren();
    ({ lines, bars, stack })[chart.kind](box, chart);
    const fill = () => { if (more.open) numbers(more.querySelector(".numbers"), chart); };
    more.ontoggle = fill;
    fill();
  };
  const drawAll = () => document.querySelectorAll("figure[data-chart]").forEach(draw);
  drawAll();
  document.addEventListener("toggle", (event) => { if (event.target.matches(".fold")) drawAll(); }, true); // now it has a width
  let width = innerWidth;
  addEventListener("resize", () => { if (innerWidth !== width) { width = innerWidth; drawAll(); } });

  // -- a live page: take over the parts that have changed
  const parts = (root) => new Map([...root.querySelectorAll("[data-part]")].map((p) => [p.id, p]));
  const figures = (root) => [...root.querySelectorAll("[data-chart]")].map((f) => f.dataset.chart).join();
  const template = (text) => { const t = document.createElement("template"); t.innerHTML = text; return t.content; };
  const main = document.querySelector("main");
  let known = new Map([...parts(main)].map(([id, p]) => [id, p.innerHTML]));
  const take = (found) => {
    const fresh = template(found.html), news = parts(fresh), here = parts(main);
    charts = found.charts;
    if (figures(fresh) !== figures(main) || [...news.keys()].join() !== [...here.keys()].join()) main.replaceChildren(fresh);
    else for (const [id, p] of news) if (known.get(id) !== p.innerHTML && !here.get(id).contains(document.activeElement)) {
      const open = [...here.get(id).querySelectorAll("details")].map((d) => d.open);
      here.get(id).innerHTML = p.innerHTML;
      here.get(id).querySelectorAll("details").forEach((d, i) => { d.open = open[i]; });
    }
    known = new Map([...news].map(([id, p]) => [id, p.innerHTML]));
    document.title = found.title;
    drawAll();
  };
  const headers = { "X-Slipstream-Token": TOKEN };
  let seen = "", lost = false;
  const answer = (text) => { const place = document.getElementById("answer"); if (place) place.textContent = text; };
  const poll = async () => {
    if (!document.hidden) try { // nobody looks: leave the processor to training
      const reply = await fetch(LIVE, { headers: { ...headers, "If-None-Match": seen }, cache: "no-store" });
      if (reply.status === 200) { seen = reply.headers.get("ETag") || ""; take(await reply.json()); }
      else if (reply.status !== 304) throw new Error((await reply.json()).message);
      if (lost) answer("");
      lost = false;
    } catch (error) { lost = true; answer(`${error.message}: this is the last that the dashboard said.`); }
    setTimeout(poll, EVERY);
  };
  if (!LIVE) return;
  setTimeout(poll, EVERY);
  document.addEventListener("click", async (event) => {
    const wish = event.target.dataset && event.target.dataset.do;
    if (!wish || (wish === "stop" && !confirm("Save a checkpoint and stop this run?"))) return;
    event.target.disabled = true;
    try {
      const reply = await fetch(`${location.pathname}/${wish}`, { method: "POST", headers });
      answer((await reply.json()).message);
    } catch { answer("The dashboard does not answer."); }
    event.target.disabled = false;
  });
})();
