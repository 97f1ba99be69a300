/** The progress of a node that is catching up. */
import { bytes, duration, percent } from 'lib/format.js';
import { html } from 'lib/html.js';

/** @typedef {{bytes: number, bytes_max: number, left_seconds: number | null}} Progress */

/**
 * 150 MiB left, about 2 min. The time is rounded as in the findings.
 * @param {Progress} progress
 */
export function remainder({ bytes: left, left_seconds: seconds }) {
  if (seconds === null) return `${bytes(left)} left`;
  const time = seconds < 120 ? `${seconds} s` : duration((seconds - (seconds % (seconds < 7200 ? 60 : 3600))) * 1000);
  return `${bytes(left)} left, about ${time}`;
}

/** @param {Progress} progress */
export const CatchUpMeter = ({ bytes: left, bytes_max: whole }) =>
  html`<i class="meter warn"><i style=${{ width: percent(1 - left / whole) }} /></i>`;

/** @param {Progress} progress */
export default (progress) => html`<p class="row small soft">${remainder(progress)}<span class="end" /><${CatchUpMeter} ...${progress} /></p>`;
