//! Public paths of `holdfast-codec`.

import! { holdfast_node::codec;
    Ack (new encode), AckKind [PubAck PubRec PubRel PubComp] (packet), Auth (encode), ConnAck (new encode),
    ConnAckProperties, Connect (new client_id_acceptable encode), ConnectProperties, Disconnect (new encode),
    FixedHeader (packet_bytes), Limits (WIDEST), Packet [Connect ConnAck Publish PubAck PubRec PubRel PubComp
    Subscribe SubAck Unsubscribe UnsubAck PingReq PingResp Disconnect Auth] (kind encode), PacketId (new get),
    PacketKind [Connect ConnAck Publish PubAck PubRec PubRel PubComp Subscribe SubAck Unsubscribe UnsubAck
    PingReq PingResp Disconnect Auth] (from_first_byte flags name), Property [PayloadFormatIndicator
    MessageExpiryInterval ContentType ResponseTopic CorrelationData SubscriptionIdentifier
    SessionExpiryInterval AssignedClientIdentifier ServerKeepAlive AuthenticationMethod AuthenticationData
    RequestProblemInformation WillDelayInterval RequestResponseInformation ResponseInformation ServerReference
    ReasonString ReceiveMaximum TopicAliasMaximum TopicAlias MaximumQos RetainAvailable UserProperty
    MaximumPacketSize WildcardSubscriptionAvailable SubscriptionIdentifierAvailable
    SharedSubscriptionAvailable] (id encode), Publish (encode head), PublishHead, PublishLayout,
    PublishProperties, Qos [AtMostOnce AtLeastOnce ExactlyOnce] (from_u8 get), RawProperties (EMPTY iter
    into_owned is_borrowed), ReasonCode (NORMAL_DISCONNECTION GRANTED_QOS_0 get is_error connect_return_code
    from_connect_return_code allowed_in), RetainHandling [Send SendIfNew DoNotSend], Side [Server Client],
    SubAck (new encode), Subscribe (encode), SubscribeOptions (new to_u8 from_u8), TopicFilter (parse as_str
    filter share has_wildcards levels matches), UnsubAck (new encode), Unsubscribe (encode), Version [V3 V4
    V5] (level name), Violation [RemainingLengthTooLong PacketTooLarge PacketTypeReserved HeaderFlags
    UnexpectedPacket AuthBeforeV5 IntegerNotMinimal IntegerTooLong Truncated TrailingBytes StringNotUtf8
    StringHasNul PacketIdZero QosThree DupOnQosZero TopicEmpty TopicMissing TopicHasWildcard TopicTooLong
    TopicTooDeep TopicAliasZero ResponseTopicInvalid SubscriptionIdFromClient SubscriptionIdZero
    ReceiveMaximumZero MaximumPacketSizeZero PropertyUnknown PropertyNotAllowed PropertyTwice
    PropertyOutOfRange UserPropertiesTooMany AuthDataWithoutMethod AuthMethodMissing ProtocolName
    ProtocolLevel ConnectFlagReserved WillQosWithoutWill WillQosThree WillRetainWithoutWill
    PasswordWithoutUserName ClientIdTooLong ConnAckFlags SessionPresentOnRefusal ListEmpty
    SubscribeOptionsReserved SubscribeQosThree RetainHandlingThree NoLocalOnShared ReasonNotAllowed]
    (statement reason), Will, connect_version, decode, decode_fixed_header, encode_ack, encode_publish,
    publish_len, topic_name_valid,
}
