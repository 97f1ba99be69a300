/** How full the storage of a node is. */

/**
 * The use of the file system, or of `storage.bytes_max` if that leaves less room.
 * @param {{disk_bytes: number, disk_free_bytes: number, stored_bytes: number, storage?: {bytes_max: number | null} | null}} node
 * @returns {{name: string, share: number, free: number}}
 */
export function diskUse({ disk_bytes: size, disk_free_bytes: free, stored_bytes: stored, storage }) {
  const limit = storage?.bytes_max;
  if (!limit || limit - stored >= free) return { name: 'disk', share: 1 - free / size, free };
  return { name: 'storage limit', share: Math.min(stored / limit, 1), free: Math.max(limit - stored, 0) };
}
