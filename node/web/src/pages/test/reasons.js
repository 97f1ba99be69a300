/** Reason codes in words. MQTT 5.0, 2.4; MQTT 3.1.1, 3.2.2.3. */
import { ReasonCodes } from 'mqtt';

/** Words that say more than the names of the specification. */
const WORDS = {
  0x8b: 'The node is stopping',
  0x8d: 'The keep alive timed out',
  0x8e: 'Another client connected with this client id',
  0x98: 'An operator closed the connection',
};

export const reasonText = (code) =>
  `${WORDS[code] ?? ReasonCodes[code] ?? 'Unknown reason'} (0x${code.toString(16).toUpperCase().padStart(2, '0')})`;
