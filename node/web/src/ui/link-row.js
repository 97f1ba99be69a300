/** A row of links that scrolls sideways on a phone. */
import { useLayoutEffect, useRef } from 'preact/hooks';

/**
 * A ref for the row, which keeps the link to the open page in its middle.
 * @param {string} current Changes with the open page.
 */
export function useLinkRow(current) {
  const row = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    const link = row.current?.querySelector('[aria-current]')?.getBoundingClientRect();
    if (link) row.current?.scrollBy(link.left + link.width / 2 - innerWidth / 2, 0);
  }, [current]);
  return row;
}
