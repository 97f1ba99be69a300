/** Reason codes in words. MQTT 5.0, 2.4; MQTT 3.1.1, 3.2.2.3. */
import { ReasonCodes } from 'mqtt';

/** Words that say more than the names of the specification. */
const WORDS = {
  0x8b: 'The node is stopping',
  0x8d: 'The node has heard nothing within the Keep Alive',
  0x8e: 'Another client has connected with this client id',
  0x98: 'An operator has closed the connection',
};

export const reasonText = (code) =>
  `${WORDS[code] ?? ReasonCodes[code] ?? 'Unknown reason'} (0x${code.toString(16).toUpperCase().padStart(2, '0')})`;
