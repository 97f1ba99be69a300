"""Plays the same scripts on mosquitto and on Holdfast, and compares what the clients see.

docs/internals/differential.md explains the method. Each module uses only those below it.

    __main__       the command line, and parallel batches
    bridges        plays outages on a configuration with bridges, under mosquitto and imported
    bridge_side    what crosses to one side of a bridge, and what is retained there
    search         one batch: Hypothesis generates scripts, and shrinks one that differs
    simplify       the last pass of shrinking
    generator      the strategies for scripts
    comparison     plays a script on Holdfast, and finds the first difference
    reference      plays a script on mosquitto, which yields what Holdfast must do
    substitutes    accepted differences that change or skip a step for mosquitto
    responses      accepted differences in mosquitto's responses
    refusals       accepted differences for the packets of the catalogue
    recorder       the clients of one script on mosquitto
    deliveries     accepted differences in mosquitto's messages
    subscriptions  what a session has subscribed to
    brokers        starts both brokers
    stage          the clients of one script on one broker
    allowances     applies accepted differences by name
    accepted       the list of accepted differences
    client         performs steps, and records what arrives
    connection     a socket that yields packets
    catalogue      illegal and unusual packets, by name
    encoding       steps as bytes
    steps          the language of scripts
    packets        properties, and the packets of a broker
"""
