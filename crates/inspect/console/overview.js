// The overview: the doctor's findings and summary, size, rates and members, as this member sees them.
// @ts-nocheck

import { call } from "./api.js";
import { card, fill, h, name, note, table, tableRow } from "./dom.js";
import { poll } from "./poll.js";
import { id, number, size, visible } from "./text.js";
import { clusterTraffic } from "./top.js";

const REPORT_EVERY_MS = 2000;
const DIAGNOSE_EVERY_MS = 30_000;
const LIST_BACKUPS_EVERY_MS = 120_000;
const REPORTS_KEPT = 90;

const byName = (one, other) => (one.name ?? "").localeCompare(other.name ?? "");
const figure = (title, value, ...more) => card(title, h("div", { class: "figure" }, value), more);

const minutesSince = (time) => number(Math.max(0, Math.round((Date.now() / 1000 - time) / 60)));
const backupLine = (text, severity) => ({ summary: [{ title: "Backups", text, severity }] });

/** The server's lines in the doctor's order. During an upgrade, the answer may have none. */
function summary(state, listed) {
  const [members, ...rest] = state.summary ?? [{ title: "Members", text: "unknown" }];
  const lines = [members, ...(listed.summary ?? backupLine("unknown").summary), ...rest];
  return lines.map((it) => [h("dt", {}, it.title), h("dd", { class: it.severity }, visible(it.text))]);
}

function totals(state) {
  const { db_bytes: used = 0, quota_bytes: quota } = state;
  const meter = quota && [h("meter", { value: used / quota, high: 0.8, "aria-label": "Quota used" }), note(`of ${size(quota)}`)];
  return [
    figure("Keys", number(state.keys), note(`revision ${number(state.revision)}`)),
    figure("Size", size(used), meter),
    figure("Alarms", state.alarms ? h("span", { class: "critical" }, [...new Set(state.alarms)].join(", ")) : "none"),
    state.last_backup_unix_secs && figure("Last full backup", `${minutesSince(state.last_backup_unix_secs)} min ago`),
  ];
}

/** The growth of one total in relation to that of another, between consecutive reports. */
function chart(title, unit, reports, total, per) {
  const growth = (read, at) => Math.max(0, (read(reports[at + 1]) || 0) - (read(reports[at]) || 0));
  const values = reports.slice(1).map((_, at) => growth(total, at) / (growth(per, at) || 1));
  const peak = Math.max(0, ...values);
  const points = values.map((value, at) => `${at / (values.length - 1 || 1)},${0.97 - (0.9 * value) / (peak || 1)}`);
  const line = h("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": true }, h("polyline", { points: points.join(" ") }));
  return figure(title, values.length ? number(values.at(-1)) + unit : "…", line, note(`peak ${number(peak)}${unit}`));
}

function charts(reports) {
  const seconds = (it) => it.uptime_millis / 1000;
  return [
    chart("Requests", "/s", reports, (it) => it.requests.count, seconds),
    chart("Revisions", "/s", reports, (it) => it.revision, seconds),
    chart("Mean latency", " ms", reports, (it) => it.requests.micros / 1000, (it) => it.requests.count),
    chart("Mean disk sync", " ms", reports, (it) => it.log_syncs.micros / 1000, (it) => it.log_syncs.count),
  ];
}

function memberRow(member, state) {
  const role = member.id === state.leader ? "leader" : member.is_learner ? "learner" : "follower";
  const trip = member.id === state.member_id ? "this member" : `${number((member.round_trip_micros ?? 0) / 1000)} ms`;
  const unreachable = h("span", { class: "critical" }, member.is_learner ? "learner, unreachable" : "unreachable");
  const live = member.is_reachable ? [role, number(member.lag), trip] : [unreachable, member.lag ? `up to ${number(member.lag)}` : "", ""];
  return tableRow([name(member.name), ...live, member.version ?? "", id(member.id)]);
}

const finding = (it) =>
  h("p", { class: `banner ${it.severity}` }, h("strong", {}, `${it.severity}: ${it.check}`), visible(` (${it.subject}) ${it.problem}`), h("br"), it.advice);

function worstFirst(findings) {
  if (!findings.length) return h("p", { class: "banner good" }, h("strong", {}, "No findings."), " This member has passed all of the doctor's checks.");
  return findings.sort((one, other) => (other.severity === "critical") - (one.severity === "critical")).map(finding);
}

function restorable({ is_configured, ranges }) {
  if (!ranges) return note(is_configured ? "No backup is complete yet." : "This member takes no backups. Set --sternpost-backup-url to enable them.");
  const time = (millis) => new Date(Number(millis)).toISOString().replace(/\.\d+/, "");
  const rows = ranges.reverse().map((it) => [time(it.first_unix_millis), time(it.last_unix_millis), `${number(it.first_revision)} to ${number(it.last_revision)}`]);
  return [table(["From", "To", "Revisions"], rows), rows.length > 1 && note("The states between these ranges can't be restored.")];
}

export async function overview(_, __, signal) {
  const [figures, rates] = [0, 1].map(() => h("div", { class: "cards" }));
  const [status, findings] = [h("div", { role: "status" }), h("div", {}, h("p", { class: "banner" }, "Checking…"))];
  const members = table(["Name", "Role", "Entries behind", "Round trip", "Version", "ID"], []);
  const facts = h("dl", { class: "facts" });
  const current = h("div", {}, findings, card("Summary", facts), figures, rates, card("Calls on all members", clusterTraffic(signal)), card("Members", members));
  let reports = [];
  let listed = backupLine("…");
  let diagnosis;
  const showFindings = () => diagnosis && fill(findings, worstFirst([...(diagnosis.findings ?? []), ...(listed.findings ?? [])]));
  const show = (state) => {
    fill(status);
    current.hidden = false;
    fill(facts, summary(state, listed));
    fill(figures, totals(state));
    fill(rates, charts(reports));
    fill(members.querySelector("tbody"), state.members.sort(byName).map((member) => memberRow(member, state)));
  };
  show(await call("Report", {}, signal));
  poll(["Report"], REPORT_EVERY_MS, signal, status, (state) => {
    // Behind a load balancer, another member may answer.
    reports = [...reports.filter((it) => it.member_id === state.member_id).slice(-REPORTS_KEPT), state];
    show(state);
  }, () => (current.hidden = true));
  poll(["Report", { diagnose: true }], DIAGNOSE_EVERY_MS, signal, findings, (state) => {
    diagnosis = state;
    showFindings();
  }, () => (diagnosis = undefined));
  const backups = h("div", {}, note("Listing the backups…"));
  poll(["Backups"], LIST_BACKUPS_EVERY_MS, signal, backups, (answer) => {
    listed = answer;
    fill(backups, restorable(answer));
    showFindings();
  }, () => (listed = backupLine("unknown: the listing has failed", "warning")));
  return [h("h1", {}, "Overview"), status, current, card("Restorable from backups", backups)];
}
