"""Runs Home Assistant with its MQTT integration, in its own Python: `home_assistant_core.py FOLDER HOST PORT`.

Each line of the input is a JSON object with a `number`, and optionally the arguments of a service to `call`.
The response is `answer NUMBER` with the states of all entities.
"""

import asyncio
import json
import logging
import sys

from homeassistant import auth, bootstrap, config_entries, core, loader
from homeassistant.core_config import async_process_ha_core_config
from homeassistant.setup import async_setup_component


async def start(folder):
    hass = core.HomeAssistant(folder)
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await loader.async_get_custom_components(hass)
    assert await bootstrap.async_load_base_functionality(hass)
    await async_process_ha_core_config(hass, {})
    hass.auth = await auth.auth_manager_from_config(hass, [], [])
    # MQTT needs these only to upload certificates. The web server would listen on all addresses, and look for a route.
    for component in ("http", "file_upload"):
        hass.config.components.add(component)
    for component in ("homeassistant", "mqtt"):
        assert await async_setup_component(hass, component, {}), component
    await hass.async_start()
    return hass


async def add_broker(hass, host, port):
    """Fills in the form of the integration, and leaves its defaults."""
    flows = hass.config_entries.flow
    form = await flows.async_init("mqtt", context={"source": config_entries.SOURCE_USER})
    other_settings = {"set_client_cert": False, "set_ca_cert": "off"}
    result = await flows.async_configure(form["flow_id"], {"broker": host, "port": port, "other_settings": other_settings})
    assert result["type"] == "create_entry", result


async def main(folder, host, port):
    logging.basicConfig(level=logging.WARNING)
    hass = await start(folder)
    await add_broker(hass, host, int(port))
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        if request.get("call"):
            await hass.services.async_call(*request["call"], blocking=True)
        states = {state.entity_id: state.state for state in hass.states.async_all()}
        print(f"answer {request['number']} {json.dumps(states)}", flush=True)
    await hass.async_stop()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
