"""The parts of the programs sizes.py and soak.py. Each module uses only those below it.

levels, waves                the soak
crossing, known, firmware    the cases
events, fleets               what happens, and what exists
report                       the limits, and the table
case                         one case at one size, and its measurements
bystander                    the process that measures stalls and memory
swarm, ledger                many clients on one thread, and the messages that they must get
client, transports           one client
nodes, usage                 the nodes, and what /proc says about them
"""
