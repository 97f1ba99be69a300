// Stands in for the radio of Zigbee2MQTT, and prints the commands for devices. Load it with `node --require`.
const { EventEmitter } = require('node:events');
const { Adapter } = require('zigbee-herdsman/dist/adapter');

class Radio extends EventEmitter {
  start = async () => 'resumed';
  stop = async () => {};
  permitJoin = async () => {};
  supportsBackup = async () => false;
  getCoordinatorIEEE = async () => '0x0000000000000001';
  getCoordinatorVersion = async () => ({ type: 'test', meta: {} });
  getNetworkParameters = async () => ({ panID: 0x1a62, extendedPanID: '0xdddddddddddddddd', channel: 11, nwkUpdateID: 0 });
  sendZdo = async () => [0];
  sendZclFrameToAll = async () => {};

  async sendZclFrameToEndpoint(address, _networkAddress, _endpoint, frame) {
    console.log(`radio ${address} ${frame.cluster.name} ${frame.command.name}`);
  }
}

Adapter.create = async () => new Radio();
