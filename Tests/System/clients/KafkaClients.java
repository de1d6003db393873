// Java's Kafka clients against a node, as applications use them. Prints a line for each scenario that passed.

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

class KafkaClients {
  private static String servers;

  interface Scenario {
    void run() throws Exception;
  }

  public static void main(String[] arguments) throws Exception {
    servers = arguments[0];
    Map<String, Scenario> scenarios = new LinkedHashMap<>();
    for (String compression : List.of("none", "gzip", "snappy", "lz4", "zstd"))
      scenarios.put("produce " + compression, () -> produce(compression));
    scenarios.put("large records", KafkaClients::largeRecords);
    scenarios.put("seek by time", KafkaClients::seekByTime);
    scenarios.put("fetch sessions", KafkaClients::fetchSessions);
    for (String assignor : List.of("Range", "Sticky", "CooperativeSticky", "uniform"))
      scenarios.put("group " + assignor, () -> group(assignor));
    scenarios.put("static members", KafkaClients::staticMembers);
    scenarios.put("administration", KafkaClients::administration);
    scenarios.put("transactions", KafkaClients::transactions);
    // Most scenarios wait for timeouts of groups.
    var threads = Executors.newFixedThreadPool(6);
    Map<String, Future<?>> running = new LinkedHashMap<>();
    scenarios.forEach((name, scenario) -> running.put(name, threads.submit(() -> {
      scenario.run();
      return null;
    })));
    boolean failed = false;
    for (var entry : running.entrySet()) {
      try {
        entry.getValue().get(90, TimeUnit.SECONDS);
        System.out.println("passed: " + entry.getKey());
      } catch (ExecutionException | java.util.concurrent.TimeoutException error) {
        failed = true;
        System.err.println("failed: " + entry.getKey());
        (error.getCause() == null ? error : error.getCause()).printStackTrace();
      }
    }
    System.exit(failed ? 1 : 0);
  }

  // Records

  static void produce(String compression) throws Exception {
    String topic = "produce-" + compression;
    int count = 2000;
    try (var producer = producer("compression.type", compression, "linger.ms", 20)) {
      List<Future<RecordMetadata>> sent = new ArrayList<>();
      for (int i = 0; i < count; i++) {
        var record = new ProducerRecord<>(topic, i % 10 == 0 ? null : "key " + i, i % 11 == 0 ? null : "value " + i);
        record.headers().add("number", ("" + i).getBytes(StandardCharsets.UTF_8)).add("empty", null);
        sent.add(producer.send(record));
      }
      for (int i = 0; i < count; i++) equal(sent.get(i).get().offset(), (long) i);
    }
    var records = read(topic, count, "read_committed");
    for (int i = 0; i < count; i++) {
      equal(records.get(i).key(), i % 10 == 0 ? null : "key " + i);
      equal(records.get(i).value(), i % 11 == 0 ? null : "value " + i);
      equal(new String(records.get(i).headers().lastHeader("number").value(), StandardCharsets.UTF_8), "" + i);
      equal(records.get(i).headers().lastHeader("empty").value(), null);
    }
  }

  static void largeRecords() throws Exception {
    try (var admin = admin(); var producer = producer("max.request.size", 20_000_000, "batch.size", 200_000, "linger.ms", 100)) {
      admin.createTopics(List.of(new NewTopic("large", 1, (short) 3).configs(Map.of("max.message.bytes", "20000")))).all().get();
      // The client splits batches that the server refuses.
      List<Future<RecordMetadata>> sent = new ArrayList<>();
      for (int i = 0; i < 100; i++) sent.add(producer.send(new ProducerRecord<>("large", "" + i, "x".repeat(1000))));
      for (var record : sent) record.get();
      equal(read("large", 100, "read_committed").stream().map(ConsumerRecord::key).distinct().count(), 100L);
      fails(RecordTooLargeException.class, producer.send(new ProducerRecord<>("large", "x".repeat(30_000))));
      alter(admin, "large", "max.message.bytes", "10000000");
      producer.send(new ProducerRecord<>("large", "x".repeat(9_000_000))).get();
    }
  }

  static void seekByTime() throws Exception {
    var partition = new TopicPartition("times", 0);
    try (var producer = producer("linger.ms", 100)) {
      for (long time : List.of(10L, 20L, 30L)) producer.send(new ProducerRecord<>("times", 0, time, "key", "" + time));
    }
    try (var consumer = consumer()) {
      Map.of(5L, 0L, 10L, 0L, 15L, 1L, 30L, 2L).forEach((time, offset) ->
        equal(consumer.offsetsForTimes(Map.of(partition, time)).get(partition).offset(), offset));
      equal(consumer.offsetsForTimes(Map.of(partition, 31L)).get(partition), null);
      equal(consumer.endOffsets(List.of(partition)).get(partition), 3L);
    }
  }

  /** The client checks each response against its session, and sends a full request after one that does not fit. */
  static void fetchSessions() throws Exception {
    var partitions = java.util.stream.IntStream.range(0, 40).mapToObj(index -> new TopicPartition("wide", index)).toList();
    try (var admin = admin(); var producer = producer(); var consumer = consumer("fetch.max.wait.ms", 10, "fetch.max.bytes", 1)) {
      admin.createTopics(List.of(new NewTopic("wide", partitions.size(), (short) 1))).all().get();
      consumer.assign(partitions);
      List<Integer> seen = new ArrayList<>();
      for (int round = 1; round <= 2; round++) {
        for (var partition : partitions) producer.send(new ProducerRecord<>("wide", partition.partition(), "key", "value"));
        int count = round * partitions.size();
        await(() -> {
          consumer.poll(Duration.ofMillis(100)).forEach(record -> seen.add(record.partition()));
          return seen.size() >= count;
        }, () -> seen);
      }
      for (var partition : partitions) equal(java.util.Collections.frequency(seen, partition.partition()), 2);
      double bytes = total(consumer, "incoming-byte-total"), responses = total(consumer, "response-total");
      await(() -> consumer.poll(Duration.ofMillis(100)).isEmpty() && total(consumer, "response-total") >= responses + 50, () -> "idle fetches");
      double each = (total(consumer, "incoming-byte-total") - bytes) / (total(consumer, "response-total") - responses);
      check(each < 200, "an idle response has " + each + " bytes");
    }
  }

  static double total(KafkaConsumer<?, ?> consumer, String name) {
    return consumer.metrics().values().stream()
      .filter(metric -> metric.metricName().name().equals(name) && metric.metricName().group().equals("consumer-metrics"))
      .mapToDouble(metric -> (double) metric.metricValue()).sum();
  }

  // Groups

  /** A consumer that polls on a thread of its own. */
  static class Member extends Thread {
    final Set<TopicPartition> owned = ConcurrentHashMap.newKeySet();
    final AtomicInteger revoked = new AtomicInteger();
    private final KafkaConsumer<String, String> consumer;
    private final Map<String, Integer> seen;
    private volatile boolean isStopping;
    private boolean isDone;
    private volatile CloseOptions closing = CloseOptions.timeout(Duration.ofSeconds(10));
    private volatile Exception error;

    Member(String topic, Map<String, Integer> seen, Object... settings) {
      this.seen = seen;
      // With the newer protocol the node sets this.
      Stream<Object> timeouts = List.of(settings).contains("group.protocol")
        ? Stream.of() : Stream.of("heartbeat.interval.ms", 300);
      consumer = consumer(Stream.concat(Stream.concat(Stream.of(settings), timeouts), Stream.of(
        "group.id", topic, "enable.auto.commit", "false")).toArray());
      consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
        @Override public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
          owned.addAll(partitions);
        }

        @Override public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
          revoked.addAndGet(partitions.size());
          if (!owned.isEmpty() && !isDone) consumer.commitSync();
          owned.removeAll(partitions);
        }
      });
      start();
    }

    @Override public void run() {
      try {
        // A member that left with uncommitted records would have them delivered twice, and rightly so.
        while (!isDone) {
          for (var record : consumer.poll(Duration.ofMillis(100))) seen.merge(record.value(), 1, Integer::sum);
          try {
            consumer.commitSync();
            isDone = isStopping;
          } catch (RebalanceInProgressException ignored) {
            // The next poll takes part in the rebalance.
          }
        }
      } catch (Exception error) {
        this.error = error;
      }
      consumer.close(closing);
    }

    void leave() throws Exception {
      isStopping = true;
      join();
      if (error != null) throw error;
    }

    /** Ends without a word to the group. */
    void vanish() throws Exception {
      closing = closing.withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.REMAIN_IN_GROUP);
      leave();
    }
  }

  static void group(String assignor) throws Exception {
    String topic = "group-" + assignor;
    try (var admin = admin()) {
      admin.createTopics(List.of(new NewTopic(topic, 6, (short) 1))).all().get();
    }
    boolean isAssignedByNode = assignor.equals("uniform");
    Object[] settings = isAssignedByNode
      ? new Object[] {"group.protocol", "consumer", "group.remote.assignor", assignor}
      : new Object[] {"partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor + "Assignor"};
    var seen = new ConcurrentHashMap<String, Integer>();
    var stopping = new CountDownLatch(1);
    var sending = CompletableFuture.supplyAsync(() -> {
      int count = 0;
      try (var producer = producer()) {
        while (!stopping.await(1, TimeUnit.MILLISECONDS)) {
          producer.send(new ProducerRecord<>(topic, count % 6, null, "" + count));
          count++;
        }
      } catch (InterruptedException error) {
        throw new CompletionException(error);
      }
      return count;
    }, task -> new Thread(task).start());
    var first = new Member(topic, seen, settings);
    balance(6, first);
    var second = new Member(topic, seen, settings);
    balance(6, first, second);
    // Only the member that vanishes has a short session, which a pause of the process can end.
    var third = isAssignedByNode
      ? new Member(topic, seen, settings) : new Member(topic, seen, settings[0], settings[1], "session.timeout.ms", 10_000);
    balance(6, first, second, third);
    int revoked = first.revoked.get();
    second.leave();
    balance(6, first, third);
    if (isAssignedByNode || assignor.equals("CooperativeSticky")) equal(first.revoked.get(), revoked);
    // The node waits 45 seconds for members of the newer protocol.
    if (isAssignedByNode) third.leave(); else third.vanish();
    balance(6, first);
    stopping.countDown();
    int count = sending.get();
    await(() -> seen.size() == count, () -> seen.size() + " of " + count + " records");
    first.leave();
    equal(seen.values().stream().filter(times -> times > 1).count(), 0L);
  }

  static void staticMembers() throws Exception {
    var seen = new ConcurrentHashMap<String, Integer>();
    try (var admin = admin()) {
      admin.createTopics(List.of(new NewTopic("static", 4, (short) 1))).all().get();
      var first = new Member("static", seen, "group.instance.id", "first");
      var second = new Member("static", seen, "group.instance.id", "second");
      balance(4, first, second);
      var owned = Set.copyOf(second.owned);
      // The first member may have had all partitions before the second joined.
      int revoked = first.revoked.get();
      second.leave();
      var restarted = new Member("static", seen, "group.instance.id", "second");
      await(() -> restarted.owned.equals(owned), () -> restarted.owned + " instead of " + owned);
      equal(first.revoked.get(), revoked);
      restarted.leave();
      admin.removeMembersFromConsumerGroup("static", new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("second")))).all().get();
      balance(4, first);
      first.leave();
    }
  }

  static void balance(int partitions, Member... members) throws Exception {
    await(
      () -> Stream.of(members).allMatch(member -> member.owned.size() == partitions / members.length),
      () -> Stream.of(members).map(member -> member.owned + " " + member.error).toList());
  }

  // Administration

  static void administration() throws Exception {
    try (var admin = admin()) {
      equal(admin.describeCluster().nodes().get().size(), 1);
      var created = admin.createTopics(List.of(new NewTopic("admin", 2, (short) 3)));
      equal(created.replicationFactor("admin").get(), 1);
      var id = created.topicId("admin").get();
      equal(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds().get().get(id).name(), "admin");
      fails(TopicExistsException.class, admin.createTopics(List.of(new NewTopic("admin", 1, (short) 1))).all());
      fails(InvalidTopicException.class, admin.createTopics(List.of(new NewTopic("a/b", 1, (short) 1))).all());
      fails(UnknownTopicOrPartitionException.class, admin.describeTopics(List.of("missing")).allTopicNames());
      admin.createPartitions(Map.of("admin", NewPartitions.increaseTo(3))).all().get();
      equal(admin.describeTopics(List.of("admin")).allTopicNames().get().get("admin").partitions().size(), 3);
      alter(admin, "admin", "retention.ms", "3600000");
      fails(InvalidConfigurationException.class, () -> alter(admin, "admin", "retention.ms", "soon"));

      var partition = new TopicPartition("admin", 0);
      try (var producer = producer(); var consumer = consumer("group.id", "admin", "enable.auto.commit", "false")) {
        producer.send(new ProducerRecord<>("admin", 0, "key", "value")).get();
        consumer.subscribe(List.of("admin"));
        await(() -> !consumer.poll(Duration.ofMillis(100)).isEmpty(), () -> "no record");
        consumer.commitSync(Map.of(partition, new OffsetAndMetadata(1, "a text")));
        var group = admin.describeConsumerGroups(List.of("admin")).all().get().get("admin");
        equal(group.groupState(), GroupState.STABLE);
        equal(group.members().iterator().next().assignment().topicPartitions().size(), 3);
        fails(GroupNotEmptyException.class, admin.deleteConsumerGroups(List.of("admin")).all());
      }
      equal(admin.listConsumerGroupOffsets("admin").partitionsToOffsetAndMetadata().get().get(partition).metadata(), "a text");
      admin.alterConsumerGroupOffsets("admin", Map.of(partition, new OffsetAndMetadata(0))).all().get();
      check(admin.listGroups().all().get().stream().anyMatch(group -> group.groupId().equals("admin")), "the group is not listed");
      admin.deleteConsumerGroups(List.of("admin")).all().get();
      equal(admin.listOffsets(Map.of(partition, OffsetSpec.latest())).partitionResult(partition).get().offset(), 1L);
      var directory = admin.describeLogDirs(List.of(1)).allDescriptions().get().get(1).values().iterator().next();
      check(directory.replicaInfos().get(partition).size() > 0, "the partition has no size");
      admin.deleteTopics(List.of("admin")).all().get();
      check(!admin.listTopics().names().get().contains("admin"), "the topic was not deleted");
    }
  }

  static void alter(Admin admin, String topic, String name, String value) throws Exception {
    var operation = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
    admin.incrementalAlterConfigs(Map.of(resource, List.of(operation))).all().get();
    equal(admin.describeConfigs(List.of(resource)).all().get().get(resource).get(name).value(), value);
  }

  // Transactions

  static void transactions() throws Exception {
    try (var producer = producer("transactional.id", "writer"); var newer = producer("transactional.id", "writer"); var admin = admin()) {
      producer.initTransactions();
      for (String value : List.of("first", "aborted", "second")) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("transactions", value)).get();
        if (value.equals("aborted")) producer.abortTransaction(); else producer.commitTransaction();
      }
      // In version 2 of the protocol, each transaction raises the epoch.
      equal(admin.describeTransactions(List.of("writer")).description("writer").get().producerEpoch(), 3);
      producer.beginTransaction();
      producer.send(new ProducerRecord<>("transactions", "fenced")).get();
      newer.initTransactions();
      fails(ProducerFencedException.class, producer::commitTransaction);
      newer.beginTransaction();
      newer.send(new ProducerRecord<>("transactions", "third"));
      newer.commitTransaction();
    }
    equal(read("transactions", 3, "read_committed").stream().map(ConsumerRecord::value).toList(), List.of("first", "second", "third"));
    equal(read("transactions", 5, "read_uncommitted").size(), 5);
  }

  // Clients

  static Map<String, Object> configuration(Object... pairs) {
    Map<String, Object> result = new HashMap<>();
    for (int i = 0; i < pairs.length; i += 2) result.put((String) pairs[i], pairs[i + 1]);
    result.put("bootstrap.servers", servers);
    return result;
  }

  static Admin admin() {
    return Admin.create(configuration());
  }

  static KafkaProducer<String, String> producer(Object... settings) {
    return new KafkaProducer<>(configuration(settings), new StringSerializer(), new StringSerializer());
  }

  static KafkaConsumer<String, String> consumer(Object... settings) {
    var all = configuration(settings);
    all.put("auto.offset.reset", "earliest");
    return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
  }

  /** Reads a partition from its beginning, until there are `count` records and no more follow. */
  static List<ConsumerRecord<String, String>> read(String topic, int count, String isolation) throws Exception {
    List<ConsumerRecord<String, String>> records = new ArrayList<>();
    try (var consumer = consumer("isolation.level", isolation)) {
      consumer.assign(List.of(new TopicPartition(topic, 0)));
      await(() -> {
        consumer.poll(Duration.ofMillis(100)).forEach(records::add);
        return records.size() >= count;
      }, () -> records.size() + " of " + count + " records");
      consumer.poll(Duration.ofMillis(200)).forEach(records::add);
    }
    equal(records.size(), count);
    return records;
  }

  // Checks

  static void check(boolean condition, Object text) {
    if (!condition) throw new AssertionError(text);
  }

  static void equal(Object found, Object expected) {
    check(Objects.equals(found, expected), found + " instead of " + expected);
  }

  static void await(Callable<Boolean> condition, Callable<Object> text) throws Exception {
    long end = System.nanoTime() + 120_000_000_000L;
    while (!condition.call()) {
      check(System.nanoTime() < end, text.call());
      Thread.sleep(10); // lint:allow-sleep
    }
  }

  static void fails(Class<?> expected, Future<?> future) throws Exception {
    fails(expected, () -> future.get());
  }

  static void fails(Class<?> expected, KafkaFuture<?> future) throws Exception {
    fails(expected, () -> future.get());
  }

  static void fails(Class<?> expected, Scenario body) throws Exception {
    Throwable found = null;
    try {
      body.run();
    } catch (ExecutionException error) {
      found = error.getCause();
    } catch (KafkaException error) {
      found = error;
    }
    check(expected.isInstance(found), found + " instead of " + expected);
  }
}
